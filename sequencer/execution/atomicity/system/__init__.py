"""The system state, which is namespace 0, and the operations that change it (A27)."""
