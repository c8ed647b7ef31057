"""The order in which validators take turns to include an item that all of them know (O7)."""

from __future__ import annotations

from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.primitives import Digest, QueueKey, ValidatorIndex


def compute_nonce_key_rank(key: QueueKey, own_index: ValidatorIndex, size: int) -> int:
    """Return this validator's rank for a nonce key, whose transactions one lane should carry in order."""
    return compute_rank(hash_tagged(Tag.RANK, key[0], bytes([key[1]])), own_index, size)


def compute_rank(bundle_id: Digest, own_index: ValidatorIndex, size: int) -> int:
    """Return this validator's pseudorandom rank for an item, from 0 to the committee `size` - 1."""
    own = _compute_score(bundle_id, own_index)
    return sum(1 for index in range(size) if _compute_score(bundle_id, index) < own)


def _compute_score(bundle_id: Digest, index: ValidatorIndex) -> bytes:
    return hash_tagged(Tag.RANK, bundle_id, index.to_bytes(8, "big"))
