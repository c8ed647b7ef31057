"""Execute finalized blocks deterministically, and commit or abort each bundle (specs/core/atomicity.md).

Each part imports only those listed before it.

transfers     queues the transfers between rollups, and counts what each rollup holds
committees    records the committee of each epoch in the system state
extensions    staking, the directory, secured rollups and the controls of a development network
atomicity     admits items and decides whether each bundle commits or aborts
engine        executes whole blocks, computes commitments and serves queries and snapshots
block_trees   holds the Merkle trees of an executed block
proofs        builds the proof files that `sequencer.protocol.light` verifies
upgrades      verifies exports, and the genesis that resumes from one

`upgrades` is an extension too, but it lies outside `extensions` because it uses the engine.

Start reading at `engine.engine.ExecutionEngine` and `atomicity.coordinator.Coordinator`.
"""
