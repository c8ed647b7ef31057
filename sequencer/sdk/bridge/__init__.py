"""Move ether between the L1 and the rollups, force items through the L1, and exit from a dead network."""
