"""Tests of the p2p package that need no network connections."""
