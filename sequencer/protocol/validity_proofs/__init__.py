"""What the proofs of a validity rollup state, and their verification (specs/extensions/validity-proofs.md).

A *validity rollup* is an external rollup that only makes payments, and whose state becomes final when a proof shows
that it results from the rollup's steps. A *batch* proves up to 64 steps. A *fold* proves any number of consecutive
batches of one rollup, and an *aggregate* proves the folds of several rollups. `native/prover/` defines their circuits.

poseidon   the hash function of the circuits
step       the encoding of a payment
tree       the Merkle tree of balances
state      what a proof says about a rollup before and after its steps
ledger     the execution of steps, which yields the private inputs of a batch
proofs     the verification of folds and aggregates
keys       the verifier keys of the circuits
"""
