"""Test a running validator over the peer protocol, for `sequencer conformance --peer`."""
