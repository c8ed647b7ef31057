"""Tests of the p2p package that need no network connections."""

import p2p.libp2p_adapter  # noqa: F401  # Where fastecdsa is not installed, only the adapter can import libp2p.
