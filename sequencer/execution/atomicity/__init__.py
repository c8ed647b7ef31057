"""Atomic commit of bundles across rollups, driven by the finalized log (A8).

`coordinator` takes each item through these steps:

1. `admission` checks it against the `system_state` and the pending limits.
2. `verdicts` collects each rollup's YES or NO from the `runner` or from executor `certificates`.
3. `outcome` applies the commit rule, and `decisions` records the result.
4. An item that cannot be decided yet waits in the `pending_table` and returns to step 2 later.

An item is a log entry.
"""
