"""Move assets between rollups.

A *transfer* is an amount that has left one rollup and will be credited on another (A19). Its *delivery* is the item
that credits it. A rollup's *reserve* of an asset limits how much can leave the rollup (A24).
"""
