"""Movement between rollups: outboxes, exactly-once delivery (A19) and the reserves that limit exports (A24)."""
