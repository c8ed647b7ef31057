"""Execution clients that let other kinds of chain join a bundle (specs/extensions/execution-clients/execution-protocol.md)."""
