"""A bridge for one ERC-20 token of the L1, built on L1 messages. `examples.erc20` demonstrates it."""
