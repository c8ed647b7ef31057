"""Tests of the p2p package that need no network connections."""

import p2p.py_libp2p.gossipsub  # noqa: F401  # Where fastecdsa is not installed, only this package can import libp2p.
