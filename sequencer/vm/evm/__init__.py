"""The VM of embedded EVM rollups. `engine` runs single transactions on revm, and `vm` builds blocks from them."""
