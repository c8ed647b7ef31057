"""Execute finalized blocks deterministically, and commit or abort each bundle (specs/core/atomicity.md).

Each subpackage imports only those listed before it.

transfers      queues the transfers between rollups, and counts what each rollup holds
staking        holds stakes and elects committees
security       holds the executors of secured rollups to account
directory      registers rollups and assigns their executors' seats
development    applies the test controls of a development network
atomicity      admits items and decides whether each bundle commits or aborts
engine         executes whole blocks, computes commitments and serves queries and snapshots
proofs         builds the proof files that `sequencer.protocol.light` verifies
continuation   verifies exports, and the genesis that resumes from one

Start reading at `engine.engine.ExecutionEngine` and `atomicity.coordinator.Coordinator`.
"""
