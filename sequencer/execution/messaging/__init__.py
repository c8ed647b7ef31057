"""Move assets between rollups with messages that are delivered exactly once (A19).

A rollup's *outbox* holds its undelivered messages. Its *reserve* of an asset limits how much it can export (A24).
"""
