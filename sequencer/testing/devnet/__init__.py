"""Generate, run and test networks of real node processes.

`network` generates keys and a genesis, `directory` writes them to disk, `process` forks the nodes and `supervision`
monitors them. The `devnet` and `init` commands are built on these modules and handle their output. `api.Devnet` runs a
network from Python, and `faults` injects faults into it. `virtual` runs the same nodes inside the calling process.
"""
