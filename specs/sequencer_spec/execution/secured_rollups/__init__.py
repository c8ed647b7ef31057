"""The executable form of secured-rollups.md and validity-proofs.md.

The modules are `execution` (W2), `bonds` (W5), `rollup` (W6), `finality` (W7, W11), `uploads` (W8), `steps`,
`evm_steps` and `witness` (W9), `challenges` (W8, W10, W12, Z6) and `validity` (Z3, Z6, Z8).
"""
