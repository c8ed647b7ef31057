"""Catch up with the chain from untrusted peers, and serve peers that are catching up (R2).

* `block_sync` downloads finalized blocks, and `block_verifier` proves that they are final.
* `backward_sync` handles a range whose only finalization is too far ahead for one response.
* `source_selection` finds the peer that supplies blocks first.
* `state_sync` selects a snapshot when blocks are pruned or too many, and `snapshot_download` fetches it.
* `tree_download` fetches the large states that a snapshot omits, and `rollup_recovery` an executor's own rollup.
* `epoch_sync` downloads the proofs of epoch changes, and `chain_head` verifies how far the chain has got.
* `servers` responds to peers' requests for blocks, batches and snapshots.
"""
