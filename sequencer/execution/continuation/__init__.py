"""Continue a network under a new genesis, after an upgrade or the loss of its quorum (specs/continuation.md).

An *export* is a network's state after one block, with the proof that a quorum certified it. `export` verifies one, and
`inheritance` derives from it the state with which the continuation starts.
"""
