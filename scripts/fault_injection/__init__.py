"""Fault-injection scenarios, one per module. See docs/guides/fault-injection.md."""
