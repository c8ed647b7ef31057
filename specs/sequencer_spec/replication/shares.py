"""Release and collect the decryption shares of the next block (H7, H10)."""

from __future__ import annotations

from collections.abc import Sequence

from sequencer_spec import pvss
from sequencer_spec.encoding import require
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.peer_messages import DecryptionShares
from sequencer_spec.replication.node import Node
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.primitives import Height

RESENT_BLOCKS = 8
MAX_BLOCK_SHARE_BYTES = 28_906
MAX_EARLY_MESSAGES, MAX_EARLY_BYTES = 64, 256 << 10


def release_shares(node: Node, decryption: Decryption) -> None:
    """Broadcast a member's shares for the finalized block after its head, whatever shares it already has (H7)."""
    index, key, height = node.index, node.settings.decryption_key, node.head.height + 1
    if index is None or node.has_alarm or not decryption.ciphertexts:
        return
    if pvss.combine((int.from_bytes(key), pvss.G)) == node.committee.validators[index].encryption_key:
        own = decryption.release(index, key)
        add_shares(node, index, height, [own])
        node.epoch.released.append(DecryptionShares(node.epoch.number, height, own.shares))
        node.broadcast(node.epoch.released[-1])


def reserve_room(node: Node, index: int, message: DecryptionShares) -> bool:
    """Return whether a member's message needs no buffer or fits into it (I11)."""
    begun = node.head.height + (node.decryption is not None)
    sizes = {message.height: len(message.shares)} | node.epoch.early_shares.get(index, {})
    sizes = {height: size for height, size in sizes.items() if height > begun}
    if fits := len(sizes) <= MAX_EARLY_MESSAGES and sum(sizes.values()) <= MAX_EARLY_BYTES:
        node.epoch.early_shares[index] = sizes
    return fits


def add_shares(node: Node, peer: int, height: Height, shares: Sequence[ValidatorShares]) -> None:
    """Keep shares until the node reaches their block."""
    require(sum(len(each.shares) for each in shares) <= MAX_BLOCK_SHARE_BYTES, "too many shares")
    node.epoch.shares.setdefault(height, []).extend((peer, each) for each in shares)


def collect_shares(node: Node, decryption: Decryption) -> list[ValidatorShares] | None:
    """Ban the senders of invalid shares, and return the others if they reach the threshold (H7, H10)."""
    if not decryption.ciphertexts or decryption.allocation is None:
        return []
    received = node.epoch.shares.setdefault(node.head.height + 1, [])
    faulty = node.epoch.invalid_senders.setdefault(node.head.height + 1, set())
    for peer, shares in list(received):
        if (was_faulty := peer in faulty) or not decryption.read_shares(shares):
            faulty.add(peer)
            received.remove((peer, shares))
            if not was_faulty:
                node.ban(peer)
    valid = {shares.validator: shares for _, shares in received}
    count = sum(holder in valid for holder in decryption.allocation.holders)
    return list(valid.values()) if count >= decryption.allocation.recipients.threshold else None
