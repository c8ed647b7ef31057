"""Asynchronous cross-rollup messages: the outboxes of source rollups and exactly-once delivery (A19)."""
