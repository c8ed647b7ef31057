"""What a node does with finalized blocks: it syncs them, decrypts and executes them, and moves through the epochs.

Consensus is not part of this model. A *follower* is a node without a key, which gets all blocks by sync. A *member* is
a validator, to which the caller hands the blocks that consensus has finalized. `node` holds the state, `events` the
entry points, and each other module the functions of a few rules. A function raises `InvalidError` to ban the sender of
the message that it handles.

The model omits late responses, responses without batches, long runs of blocks and the pauses after repeated failures.
A member syncs only for missing shares or in an epoch that has ended, and nothing is executed after a snapshot.
"""
