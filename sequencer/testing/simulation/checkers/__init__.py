"""Check the specification's rules and invariants during a simulated run.

Checkers observe every message and disk write of every node. They share one `RunHistory` and report violations to it by
rule id. They recompute thresholds, schedules and byte layouts from the specification, so that a bug in the product is
not repeated in the check.

The checkers keep no model of what each validator knows. The conformance vectors test the rules that depend on that,
such as when to propose, to time out or to forward a certificate.
"""
