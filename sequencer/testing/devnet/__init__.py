"""Generate, run and test networks of real node processes.

`options` describes a devnet. The command `devnet` and the class `api.Devnet` fill that description in, and `startup`
carries it out: `network` generates keys and a genesis, `directory` writes them to disk, and `supervision` monitors the
nodes. Those run in `process`es of their own, or inside the calling process in `virtual` time. `faults` injects faults.
"""
