"""What a node does with finalized blocks: it syncs them, decrypts and executes them, and moves through the epochs.

Consensus is not part of this model. A *follower* is a node without a key, which gets all blocks by sync. A *member* is
a validator, to which the caller hands the blocks that consensus has finalized. `node` holds the state, `events` the
entry points, and each other module the functions of a few rules. A function raises `InvalidError` to ban the sender of
the message that it handles.

The model omits the limits on memory, and requests for single batches. It cannot restore a
snapshot, so it continues after one only if it is given the skipped blocks.
"""
