"""Turn the options of `sequencer devnet` and `sequencer init` into the rollups, accounts and executors of a genesis."""
