"""The `conformance` command, which checks an implementation against the specification."""
