"""Release and collect the decryption shares of the next block (H7, H10)."""

from collections.abc import Sequence

from sequencer_spec import pvss
from sequencer_spec.encoding import require
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.peer_messages import BlockShares, DecryptionShares
from sequencer_spec.replication.node import Node
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.primitives import Height

RESENT_BLOCKS = 8
MAX_BLOCK_SHARE_BYTES = 28_906
MAX_EARLY_MESSAGES = 64
MAX_EARLY_BYTES = 256 << 10


def release_shares(node: Node, decryption: Decryption) -> None:
    """Broadcast a member's shares for the finalized block after its head, whatever shares it already has (H7)."""
    index = node.index
    key = node.settings.decryption_key
    height = node.head.height + 1
    if index is None or node.has_alarm or not decryption.ciphertexts:
        return

    public_key = pvss.combine((int.from_bytes(key), pvss.G))
    if public_key != node.committee.validators[index].encryption_key:
        return

    own = decryption.release(index, key)
    add_shares(node, index, height, [own])

    message = DecryptionShares(node.epoch.number, height, own.shares)
    node.epoch.released.append(message)
    node.broadcast(message)


def reserve_room(node: Node, index: int, message: DecryptionShares) -> bool:
    """Count decryption shares that arrive before their block against their sender's bound (H7, I11).

    Return whether the message needs no buffer or fits into it.
    """
    begun_height = node.head.height if node.decryption is None else node.head.height + 1
    sizes = dict(node.epoch.early_shares.get(index, {}))
    sizes.setdefault(message.height, len(message.shares))
    sizes = {height: size for height, size in sizes.items() if height > begun_height}

    fits = len(sizes) <= MAX_EARLY_MESSAGES and sum(sizes.values()) <= MAX_EARLY_BYTES
    if fits:
        node.epoch.early_shares[index] = sizes
    return fits


def add_shares(node: Node, peer: int, height: Height, shares: Sequence[ValidatorShares]) -> None:
    """Keep the decryption shares that a peer has sent, unverified, until the node reaches their block (H7, H10)."""
    require(sum(len(released.shares) for released in shares) <= MAX_BLOCK_SHARE_BYTES, "too many shares")
    node.epoch.shares.setdefault(height, []).extend((peer, released) for released in shares)


def collect_shares(node: Node, decryption: Decryption) -> list[ValidatorShares] | None:
    """Ban the senders of invalid shares, and return the others if they reach the threshold (H7, H10)."""
    if not decryption.ciphertexts or decryption.allocation is None:
        return []

    received = node.epoch.shares.setdefault(node.head.height + 1, [])
    faulty = node.epoch.invalid_senders.setdefault(node.head.height + 1, set())
    for peer, shares in list(received):
        if peer not in faulty and not decryption.read_shares(shares):
            faulty.add(peer)
            node.ban(peer)
        if peer in faulty:
            received.remove((peer, shares))

    valid = {shares.validator: shares for _, shares in received}
    share_count = len([holder for holder in decryption.allocation.holders if holder in valid])
    if share_count < decryption.allocation.recipients.threshold:
        return None
    return list(valid.values())


def forward_shares(node: Node, shares: Sequence[ValidatorShares]) -> None:
    """Send the shares of the block just executed to the peers whose missing links may keep some from them (H10)."""
    if not shares:
        return

    holders = {released.validator for released in shares}
    reachable = {node.find_member(peer) for peer, hello_epoch in node.peers.items() if hello_epoch is not None}
    for peer, report in node.epoch.link_reports.items():
        if report.unreachable & (holders | reachable):
            node.send(peer, BlockShares(node.head.height, tuple(shares)))
