"""Stakes, and the committees that they elect. Both are part of the system state (specs/extensions/staking.md)."""
