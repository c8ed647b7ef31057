"""Check the specification's rules and invariants during a simulated run.

Checkers observe every message and disk write of every node. They share one `RunHistory` and report violations to it by
rule id. Monitors are checkers that also need to know what a single validator has received (see `model`). Both recompute
thresholds, schedules and byte layouts from the specification, so that a bug in the product is not repeated in the
check.
"""
