"""Client rollups in a simulation, whose executors run the ledger of `sequencer.testing.ledger` (A58).

`allocation` adds the rollups to a genesis, `clients` sends their bundles, and `checkers` compares each ledger with the
log. `executors.ledger` connects a ledger to its executor.
"""
