"""Catch up with the chain from untrusted peers, and serve peers that are catching up (R2).

* `block_sync` downloads and verifies finalized blocks.
* `backward_sync` handles a range whose only finalization is too far ahead for one response.
* `peer_rotation` selects the validator that a full node follows.
* `state_sync` selects a snapshot when blocks are pruned or too many, and `snapshot_download` fetches it.
* `servers` responds to peers' requests for blocks, batches and snapshots.
"""
