"""Sign the ranges that a member reads from the L1 (B4, B7)."""

from __future__ import annotations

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
            node.ranges.append(InboxBody(0, count, inbox_hash, tuple(inbox_range), ()))
            count, inbox_hash = _get_end(node.ranges[-1])


def drop_executed(node: Node) -> None:
    """Forget the ranges that the log contains, or stop if it contains other entries (B7)."""
    count, inbox_hash = node.ledger.inbox
    while node.ranges and node.ranges[0].first_index < count:
        end_index, own_hash = _get_end(node.ranges.pop(0))
        if end_index >= count and own_hash != inbox_hash:
            stop_bridge(node)


def stop_bridge(node: Node) -> None:
    """Sign no range until the next restart (B7)."""
    node.is_bridge_stopped, node.ranges = True, []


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
    """Return the member's votes on unexecuted ranges (B4)."""
    votes = node.epoch.range_votes.get(node.index, {}) if node.index is not None else {}
    return [votes[end] for end, _ in map(_get_end, node.ranges) if end in votes]


def on_vote(node: Node, peer: int, vote: RangeVote) -> None:
    """Keep a peer's highest votes (B4)."""
    votes = node.epoch.range_votes.setdefault(peer, {})
    votes.setdefault(vote.end_index, vote)
    if len(votes) > MAX_RANGES:
        del votes[min(votes)]


def verify_votes(node: Node) -> None:
    """Ban the peers whose votes on the ranges of the next item have the right hash and a wrong signature (B4)."""
    entries: list[bytes] = []
    for inbox_range in node.ranges:
        if not is_range(entries := [*entries, *inbox_range.entries]):
            return
        end_index, inbox_hash = _get_end(inbox_range)
        message = _compute_signing_bytes(node, inbox_range)
        for peer, votes in node.epoch.range_votes.items():
            vote, key = votes.get(end_index), node.committee.validators[peer].public_key
            if vote and vote.inbox_hash == inbox_hash and not verify(key, message, vote.signature):
                del votes[end_index]
                node.ban(node.committee.validators[peer].id)


def make_item(node: Node) -> bytes:
    """Return the longest INBOX item whose last range has the votes of a quorum, or no bytes (B4)."""
    item, entries = b"", tuple[bytes, ...]()
    for inbox_range in node.ranges:
        if not is_range(entries := entries + inbox_range.entries):
            break
        end_index, inbox_hash = _get_end(inbox_range)
        votes = {signer: each.get(end_index) for signer, each in sorted(node.epoch.range_votes.items())}
        signatures = {
            signer: vote.signature for signer, vote in votes.items() if vote and vote.inbox_hash == inbox_hash
        }
        if node.committee.is_quorum(signatures):
            keys = tuple(node.committee.validators[signer].public_key for signer in signatures)
            item = encode(
                InboxItem(InboxBody(node.epoch.number, *node.ledger.inbox, entries, keys), (*signatures.values(),))
            )
    return item


def is_lagging(node: Node) -> bool:
    """Return whether Ethereum transactions must yield to the inbox (B4)."""
    entries = [entry for each in node.ranges for entry in each.entries]
    return bool(make_item(node)) and (len(node.ranges) == MAX_RANGES or not is_range(entries))


def _get_end(inbox_range: InboxBody) -> tuple[int, Digest]:
    return inbox_range.first_index + len(inbox_range.entries), inbox_range.inbox_hash


def _compute_signing_bytes(node: Node, inbox_range: InboxBody) -> bytes:
    return replace(inbox_range, epoch=node.epoch.number).compute_signing_bytes(node.genesis.hash)
