"""Run one replica on a real machine, under trio. Start reading at `node.run_node`.

genesis    the creation of a new network
home       the settings and keys on disk
runtime    the event loop, which performs the replica's effects
peers      messages to and from other nodes
store      durable storage
http       an HTTP and JSON-RPC server that knows nothing of the chain
rpc        the node's API on that server
executor   the parts that only an executor with an execution client runs
prover     the prover of validity rollups, which runs beside the nodes
fork       the state that a forked rollup of a devnet loads from another chain

`wiring` constructs these parts, and `bridge` connects to the L1. The other modules handle signals and report health,
logs and metrics.
"""
