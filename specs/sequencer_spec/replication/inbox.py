"""Sign the ranges that a member reads from the L1 (B4, B7)."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec.encoding import encode
from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import sign, verify
from sequencer_spec.types.inbox import InboxBody, InboxItem, RangeVote, cut_ranges, is_range
from sequencer_spec.types.primitives import Digest

MAX_RANGES = 32


def read_entries(node: Node, first_index: int, previous_hash: Digest, entries: Sequence[bytes]) -> None:
    """Hold the ranges of a finalized L1 block as far as there is room, or stop if the L1 has changed (B4, B7)."""
    count, inbox_hash = _get_end(node.ranges[-1]) if node.ranges else node.ledger.inbox
    if first_index != count:
        return
    if previous_hash != inbox_hash:
        stop_bridge(node)

    for inbox_range in cut_ranges(entries):
        if not node.is_bridge_stopped and len(node.ranges) < MAX_RANGES:
            body = InboxBody(
                epoch=0,
                first_index=count,
                previous_hash=inbox_hash,
                entries=tuple(inbox_range),
                signers=(),
            )
            node.ranges.append(body)
            count, inbox_hash = _get_end(body)


def drop_executed(node: Node) -> None:
    """Forget the executed inbox ranges, or stop the bridge if the log has other entries than the L1 (B7)."""
    count, inbox_hash = node.ledger.inbox
    while node.ranges and node.ranges[0].first_index < count:
        executed = node.ranges.pop(0)
        if executed.end_index >= count and executed.inbox_hash != inbox_hash:
            stop_bridge(node)


def stop_bridge(node: Node) -> None:
    """Stop signing inbox ranges until the next restart, because the L1 has violated its finality (B7)."""
    node.is_bridge_stopped = True
    node.ranges = []


def sign_ranges(node: Node) -> None:
    """Broadcast a vote on each range that the member has not signed in this epoch (B4)."""
    if not node.may_sign or node.index is None:
        return

    votes = node.epoch.range_votes.setdefault(node.index, {})
    for inbox_range in node.ranges:
        end_index, inbox_hash = _get_end(inbox_range)
        if end_index not in votes:
            signature = sign(node.settings.secret_key, _compute_signing_bytes(node, inbox_range))
            votes[end_index] = RangeVote(node.epoch.number, end_index, inbox_hash, signature)
            node.broadcast(votes[end_index])


def list_own_votes(node: Node) -> list[RangeVote]:
    """Return the member's votes on unexecuted inbox ranges, which it sends to each peer that connects (B4)."""
    if node.index is None:
        return []
    votes = node.epoch.range_votes.get(node.index, {})
    return [votes[inbox_range.end_index] for inbox_range in node.ranges if inbox_range.end_index in votes]


def on_vote(node: Node, peer: int, vote: RangeVote) -> None:
    """Store a peer's vote on an inbox range, and keep only that peer's highest votes (B4)."""
    votes = node.epoch.range_votes.setdefault(peer, {})
    votes.setdefault(vote.end_index, vote)
    if len(votes) > MAX_RANGES:
        del votes[min(votes)]


def verify_votes(node: Node) -> None:
    """Ban the peers whose votes on the ranges of the next item have the right hash and a wrong signature (B4)."""
    entries: list[bytes] = []
    for inbox_range in node.ranges:
        entries.extend(inbox_range.entries)
        if not is_range(entries):
            return
        end_index, inbox_hash = _get_end(inbox_range)
        message = _compute_signing_bytes(node, inbox_range)
        for peer, votes in node.epoch.range_votes.items():
            vote = votes.get(end_index)
            key = node.committee.validators[peer].public_key
            if vote and vote.inbox_hash == inbox_hash and not verify(key, message, vote.signature):
                del votes[end_index]
                node.ban(node.committee.validators[peer].id)


def make_item(node: Node) -> bytes | None:
    """Return the longest INBOX item whose last range has the votes of a quorum, or None (B4)."""
    item = None
    entries: list[bytes] = []
    for inbox_range in node.ranges:
        entries.extend(inbox_range.entries)
        if not is_range(entries):
            break

        signatures = _collect_signatures(node, inbox_range)
        if node.committee.is_quorum(signatures):
            keys = tuple(node.committee.validators[signer].public_key for signer in signatures)
            executed_count, executed_hash = node.ledger.inbox
            body = InboxBody(
                epoch=node.epoch.number,
                first_index=executed_count,
                previous_hash=executed_hash,
                entries=tuple(entries),
                signers=keys,
            )
            item = encode(InboxItem(body, tuple(signatures.values())))
    return item


def _collect_signatures(node: Node, inbox_range: InboxBody) -> dict[int, bytes]:
    """Return the signatures of the votes that name an inbox range's end and hash, in order of signer (B4)."""
    end_index, inbox_hash = _get_end(inbox_range)
    signatures = {}
    for signer, votes in sorted(node.epoch.range_votes.items()):
        vote = votes.get(end_index)
        if vote is not None and vote.inbox_hash == inbox_hash:
            signatures[signer] = vote.signature
    return signatures


def is_lagging(node: Node) -> bool:
    """Return whether so many inbox ranges wait for execution that Ethereum transactions yield to them (B4)."""
    if make_item(node) is None:
        return False

    entries: list[bytes] = []
    for inbox_range in node.ranges:
        entries.extend(inbox_range.entries)
    return len(node.ranges) == MAX_RANGES or not is_range(entries)


def _get_end(inbox_range: InboxBody) -> tuple[int, Digest]:
    """Return the entry count and the inbox hash after a range (B4)."""
    return inbox_range.end_index, inbox_range.inbox_hash


def _compute_signing_bytes(node: Node, inbox_range: InboxBody) -> bytes:
    """Return the bytes that a vote on an inbox range signs in the node's current epoch (B4)."""
    return replace(inbox_range, epoch=node.epoch.number).compute_signing_bytes(node.genesis.hash)
