"""Deterministic execution of finalized blocks, as specified in specs/atomicity.md.

The package has five layers. Each imports only the layers listed before it.

vm          Runs a bundle's legs on individual rollups.
messaging   Tracks cross-rollup messages and delivers each exactly once.
atomicity   Admits items and decides whether each bundle commits or aborts.
engine      Executes whole blocks, computes commitments and serves queries and snapshots.
proofs      Builds the proof files that `sequencer.protocol.light` verifies.

Start reading at `engine.engine.ExecutionEngine` and `atomicity.coordinator.Coordinator`.
"""
