"""Tests of p2p over real libp2p hosts on loopback."""

import p2p.py_libp2p.gossipsub  # noqa: F401  # Where fastecdsa is not installed, only this package can import libp2p.
