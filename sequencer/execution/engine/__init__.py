"""Block-level execution: `engine.ExecutionEngine` with its commitments, queries and snapshots."""
