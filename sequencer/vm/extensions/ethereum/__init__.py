"""The VM `evm`.

`engine` runs single transactions on revm, `legs` runs those of a bundle, and `vm` builds blocks from them. Validators
use that VM directly, and executors through `external`.
"""
