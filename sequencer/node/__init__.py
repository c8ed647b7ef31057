"""Run one replica on a real machine, under trio. Start reading at `node.run_node`.

genesis      the creation of a new network
home         the settings and keys on disk
runtime      the event loop, which performs the replica's effects
peers        gossip and other messages to and from other nodes
store        durable storage
http         an HTTP and JSON-RPC server that knows nothing of the chain
rpc          the node's API on that server
monitoring   health, logs and metrics
lifecycle    what a node checks when it starts, and how it stops
extensions   geth and other execution clients, the bridge, upgrades, forks and the prover

`wiring` constructs these parts, `node` starts their tasks, and `process` runs them as a program. Tests replace parts of
a node through `hooks` and `limits`. `toolkit` exports the parts that other services can reuse.
"""
