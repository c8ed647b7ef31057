"""Register rollups, assign the seats of their executors, and derive the directory of each epoch (A50-A53)."""
