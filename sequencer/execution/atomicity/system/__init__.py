"""The system state, which is namespace 0, and the operations and inbox entries that change it (A27)."""
