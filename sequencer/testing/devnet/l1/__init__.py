"""The L1 of a devnet: anvil, the settlement contract, and a proxy that makes the L1 endpoint fail."""
