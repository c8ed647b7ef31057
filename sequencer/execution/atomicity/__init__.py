"""Commit bundles atomically across rollups, in the order of the finalized log (A8).

Start with `coordinator`, which takes a bundle through `admission`, `payment`, `verdicts` and the commit rule in
`outcome`. It works on an `open_block`, and keeps the items that have to wait in the `pending_table`.

A *verdict* is one rollup's YES or NO on a bundle, and a *participant* is an item's state on one rollup. A bundle's
*deps* are the earlier items that it requires to commit. An item's *ancestors* are the earlier unresolved items whose
keys conflict with its own. It is *unresolved* until it and its ancestors have committed or aborted. A rollup is
*suspended* after its executors miss a deadline, and new bundles on it then abort.
"""
