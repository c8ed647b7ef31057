"""Agree on one total order of items without executing them (specs/core/ordering.md).

An item waits in the `mempool` until a validator sends it to its peers in a batch of its lane (`lanes`). `consensus`
then finalizes a block that includes the batch. `delivery` collects each finalized block's batches, and `total_order`
interleaves them. The three subpackages do not import each other, and the replica connects them.
"""
