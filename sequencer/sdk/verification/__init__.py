"""Verify what nodes report, so that a client need not trust them. This layer uses `connection`.

`epoch_sync`, `directory` and `upgrades` keep a light client up to date with the validators, the rollups and the
genesis. `finality` verifies blocks, which `block_stream` fetches. `fresh_proofs` fetches proofs, `proof_requests`
checks that they answer the question, and `freshness` keeps reads from going back in time.
"""
