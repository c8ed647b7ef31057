"""What a node does with finalized blocks: it syncs them, decrypts and executes them, and moves through the epochs.

Consensus is not part of this model. A *follower* is a node without a key, which gets all blocks by sync. A *member* is
a validator, to which the caller hands the blocks that consensus has finalized. A function raises `InvalidError` to ban
the sender of the message that it handles.

Read the modules in this order:

1. `node` holds the state. `events` has the entry points, and its function `advance` lists all that a node does.
2. `shares`, `ledger`, `commitments` and `epochs` decrypt, execute and certify a block, and end an epoch.
3. `block_sync` and `state_sync` catch up, and `serving` answers the peers that do.
4. `inbox` and `evidence` produce items, which `lane` adds to a member's lane when the caller says that it leads.

The model omits the limits on memory, and requests for single batches. It cannot restore a snapshot, so it continues
after one only if it is given the skipped blocks.

The *ledger* is a node's execution state with its commitments, and the *head* is its newest executed block. A
*confirmation* is a member's report that it holds no newer batch of this node's lane (D3b).
"""
