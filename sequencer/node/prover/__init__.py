"""The prover of validity rollups, which `sequencer prove` runs. No node needs it.

program   builds and drives the Rust program that makes proofs
"""
