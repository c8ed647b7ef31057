"""Tests of p2p over real libp2p hosts on loopback."""

import p2p.libp2p_adapter  # noqa: F401  # Where fastecdsa is not installed, only the adapter can import libp2p.
