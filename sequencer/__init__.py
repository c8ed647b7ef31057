"""A shared sequencer that orders the transactions of many rollups and executes cross-rollup bundles atomically.

Each package imports only from those listed after it:

    cli         the commands
    testing     the simulator, devnets, fault injection, load and conformance tests
    node        one replica on a real machine
    replica     the state machine, `handle(event, now) -> effects`
    sdk         the Python client
    ordering    the mempool, dissemination and consensus
    execution   commits or aborts each bundle
    api         what nodes and their clients share
    vm          what a leg does on one rollup
    protocol    the objects that are signed, hashed and sent

The core has four parts, through which a bundle passes in this order:

    gossip      spreads transactions between peers: the package `p2p`, and `node/peers`
    ordering    puts them into batches, and agrees on their order by BFT consensus: `ordering`
    atomicity   commits each bundle on all of its rollups or on none: `execution/atomicity`
    executors   run the legs of external rollups, and sign the verdicts that atomicity needs: `replica/executors`

Each package's docstring defines the terms that it introduces, beginning with `protocol`. See docs/architecture.md.
"""

__version__ = "0.11.0"
