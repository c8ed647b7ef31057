"""A shared sequencer that orders the transactions of many rollups and executes cross-rollup bundles atomically.

A transaction passes through these packages in order:

    rpc         receives it from a client
    mempool     holds it until it can be batched
    lanes       sends the batch to the other validators
    consensus   agrees on the batches that each block includes
    ordering    puts those batches into a total order
    execution   commits or aborts each bundle and computes the roots that prove the result
    store       persists votes, blocks and snapshots

`replica` combines mempool to execution into a pure state machine, `handle(event, now) -> effects`. `node` runs one
replica on a real machine, and `simulation` runs many in virtual time. See docs/architecture.md.
"""

__version__ = "0.1.0"
