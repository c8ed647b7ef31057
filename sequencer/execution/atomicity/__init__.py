"""Commit bundles atomically across rollups, in the order of the finalized log (A8).

`coordinator` takes each item through these steps:

1. `admission` checks it against the `system` state and the pending limits.
2. `verdicts` collects each rollup's YES or NO from the `runner` or from executor `certificates`.
3. `outcome` applies the commit rule, and `decisions` records the result.
4. An item that cannot be decided yet waits in the `pending_table` and returns to step 2 later.

An item's *ancestors* are the earlier unresolved items whose keys conflict with its own. It is *unresolved* until it and
its ancestors have committed or aborted. A rollup is *suspended* after its executors miss a deadline, and new bundles on
it then abort.
"""
