"""Sign the segments that a member reads from the L1 (B4, B7)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import sign, verify
from sequencer_spec.types.inbox import InboxBody, SegmentVote, cut_segments, is_segment
from sequencer_spec.types.primitives import Digest

MAX_SEGMENTS = 32


def read_entries(node: Node, first_index: int, previous_hash: Digest, entries: Sequence[bytes]) -> None:
    """Hold the segments of a finalized L1 block as far as there is room, or stop if the L1 has changed (B4, B7)."""
    count, inbox_hash = _get_end(node.segments[-1]) if node.segments else node.ledger.inbox
    if first_index != count:
        return
    if previous_hash != inbox_hash:
        stop_bridge(node)
    for segment in cut_segments(entries):
        if not node.is_bridge_stopped and len(node.segments) < MAX_SEGMENTS:
            node.segments.append(InboxBody(0, count, inbox_hash, tuple(segment), ()))
            count, inbox_hash = _get_end(node.segments[-1])


def drop_executed(node: Node) -> None:
    """Forget the segments that the log contains, or stop if it contains other entries (B7)."""
    count, inbox_hash = node.ledger.inbox
    while node.segments and node.segments[0].first_index < count:
        end_index, own_hash = _get_end(node.segments.pop(0))
        if end_index >= count and own_hash != inbox_hash:
            stop_bridge(node)


def stop_bridge(node: Node) -> None:
    """Sign no segment until the next restart (B7)."""
    node.is_bridge_stopped, node.segments = True, []


def sign_segments(node: Node) -> None:
    """Broadcast a vote on each segment that the member has not signed in this epoch (B4)."""
    if not node.may_sign or node.settings.index is None:
        return
    votes = node.epoch.segment_votes.setdefault(node.settings.index, {})
    for segment in node.segments:
        end_index, inbox_hash = _get_end(segment)
        if end_index not in votes:
            signature = sign(node.settings.secret_key, _compute_signing_bytes(node, segment))
            votes[end_index] = SegmentVote(node.epoch.number, end_index, inbox_hash, signature)
            node.broadcast(votes[end_index])


def list_own_votes(node: Node) -> list[SegmentVote]:
    """Return the member's votes on unexecuted segments (B4)."""
    votes = node.epoch.segment_votes.get(node.settings.index, {}) if node.settings.index is not None else {}
    return [votes[end] for end, _ in map(_get_end, node.segments) if end in votes]


def on_vote(node: Node, peer: int, vote: SegmentVote) -> None:
    """Keep a peer's highest votes (B4)."""
    votes = node.epoch.segment_votes.setdefault(peer, {})
    votes.setdefault(vote.end_index, vote)
    if len(votes) > MAX_SEGMENTS:
        del votes[min(votes)]


def verify_votes(node: Node) -> None:
    """Ban the peers whose votes on the segments of the next item have the right hash and a wrong signature (B4)."""
    entries: list[bytes] = []
    for segment in node.segments:
        if not is_segment(entries := [*entries, *segment.entries]):
            return
        end_index, inbox_hash = _get_end(segment)
        message = _compute_signing_bytes(node, segment)
        for peer, votes in node.epoch.segment_votes.items():
            vote, key = votes.get(end_index), node.committee.validators[peer].public_key
            if vote and vote.inbox_hash == inbox_hash and not verify(key, message, vote.signature):
                del votes[end_index]
                node.ban(peer)


def _get_end(segment: InboxBody) -> tuple[int, Digest]:
    return segment.first_index + len(segment.entries), segment.inbox_hash


def _compute_signing_bytes(node: Node, segment: InboxBody) -> bytes:
    return replace(segment, epoch=node.epoch.number).compute_signing_bytes(node.genesis.chain_id)
