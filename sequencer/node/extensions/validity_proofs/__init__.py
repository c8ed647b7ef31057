"""The prover of validity rollups, which `sequencer prove` runs. No node needs it.

program   builds and drives the Rust program that makes proofs
folding   extends the fold of one rollup by its unproven steps, and resumes from a saved fold
service   fetches steps and balances from nodes, and uploads the proofs

A *fold* is a recursive proof of consecutive steps of one rollup, which can be extended by a batch of further steps. A
`UnprovenSteps` holds the steps that the rollup's next proof should cover.
"""
