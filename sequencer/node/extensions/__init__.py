"""The parts of a node that only the extensions in specs/extensions need. Each package has its extension's name.

bridge              reads the L1's inbox, and relays checkpoints to the L1
development         loads the state of a forked rollup from another chain
execution_clients   runs a rollup on geth or on another program
upgrades            converts a node's home to the next genesis
validity_proofs     is the prover, which runs beside the nodes

`cargo` compiles the Rust code that Ethereum rollups and validity proofs need. The Ethereum endpoint is part of the RPC
server, in `sequencer.node.rpc.eth`.
"""
