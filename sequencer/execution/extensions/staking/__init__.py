"""Hold stakes in the system state, and elect the committees from them (specs/extensions/staking.md)."""
