"""Generate, run and test networks of real node processes.

`network` generates keys and a genesis, `directory` writes them to disk, `process` forks the nodes and `supervisor`
monitors them. `load` generates traffic. The `devnet`, `init` and `load` commands are built on these modules and handle
their output. `chaos` injects faults into a running devnet.
"""
