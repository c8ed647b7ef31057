"""Bring the finalized entries of the L1 inbox into the log (B4, B7).

Each validator reads the L1 by itself, cuts the entries into the same segments and broadcasts its signatures on them.
A quorum's signatures on the next segment make an INBOX item, which validators take turns to put in their lanes. The
signatures need no record in the vote log, because execution admits only one segment at each index.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from sequencer.ordering.mempool.mempool import AddToLane
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.signatures import Signer, Verifier
from sequencer.protocol.host.effects import BanPeer, Broadcast, Effect, OutputQueue, Send
from sequencer.protocol.items.inbox import Segment, SegmentVote, cut_segments, encode_inbox_item
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE
from sequencer.protocol.primitives import Digest, Height, Instant, TableBounds, ValidatorIndex
from sequencer.replica.relays.ranked_inclusion import InclusionCandidate, RankedInclusion

MAX_SEGMENTS = 32
"""The number of unexecuted segments that a validator holds and signs. They have at most 1.5 MiB."""
HEIGHTS_PER_RANK = 4
"""Blocks between successive validators' turns. An item usually needs three blocks from a lane to execution."""


class InboxPosition(NamedTuple):
    """A prefix of the inbox."""

    entry_count: int
    inbox_hash: Digest


class InboxRelay:
    """Holds the segments that this node has read and the votes of the current committee."""

    def __init__(
        self, chain_id: Digest, committee: Committee, verifier: Verifier, executed: tuple[int, Digest]
    ) -> None:
        self._chain_id = chain_id
        self._verifier = verifier
        self._committee = committee
        self._own_index: ValidatorIndex | None = None
        self._inclusion = RankedInclusion(None, committee.size, None, HEIGHTS_PER_RANK)
        self._executed = InboxPosition(*executed)
        self._segments: deque[Segment] = deque()
        """Consecutive segments that continue the executed inbox."""
        self._votes: dict[ValidatorIndex, dict[int, SegmentVote]] = {}
        """The latest votes of each validator, including this one, by first index."""
        self._verified: dict[ValidatorIndex, bytes] = {}
        """The valid signatures on the first segment."""
        self._candidate: InclusionCandidate | None = None
        self._height: Height = 0
        self._is_changed = False
        self.halt_reason: str | None = None
        """Why this node no longer signs segments, if it has seen a finalized L1 block change (B7)."""
        self.effects: OutputQueue[Effect] = OutputQueue()

    @property
    def position(self) -> InboxPosition:
        """The prefix that this node has executed or read. The host should continue reading from here."""
        last = self._segments[-1] if self._segments else None
        return self._executed if last is None else InboxPosition(last.end_index, last.inbox_hash)

    @property
    def has_room(self) -> bool:
        """Whether `on_entries` would accept another segment."""
        return len(self._segments) < MAX_SEGMENTS and self.halt_reason is None

    def get_bounds(self) -> TableBounds:
        """Return the size and limit of each table (I11)."""
        return {
            "inbox_segments": (len(self._segments), MAX_SEGMENTS),
            "inbox_votes": (sum(map(len, self._votes.values())), MAX_SEGMENTS * MAX_COMMITTEE_SIZE),
        }

    def rebind(self, committee: Committee, own_index: ValidatorIndex | None, add_to_lane: AddToLane | None) -> None:
        """Switch to the lane of a snapshot or of a new epoch, whose committee must sign the segments again (R2, E5)."""
        if committee.epoch != self._committee.epoch:
            self._votes, self._verified, self._candidate = {}, {}, None
        self._committee, self._own_index, self._is_changed = committee, own_index, True
        self._inclusion.rebind(own_index, committee.size, add_to_lane, committee.epoch)

    def on_entries(self, block: Segment) -> None:
        """Store the segments of a finalized L1 block that continue `position`, as far as there is room."""
        for segment in cut_segments(block):
            count, inbox_hash = self.position
            if not self.has_room or segment.first_index > count:
                return
            if segment.first_index == count and segment.previous_hash == inbox_hash:
                self._segments.append(segment)
                self._is_changed = True
            elif segment.end_index > count:
                self.halt(f"the finalized L1 inbox no longer starts with the {count} entries that were read before")

    def halt(self, reason: str) -> None:
        """Stop signing and including segments until the node restarts. Ordering continues (B7)."""
        self.halt_reason = self.halt_reason or reason
        self._segments.clear()
        self._votes, self._verified, self._candidate = {}, {}, None

    def on_vote(self, peer: ValidatorIndex, vote: SegmentVote) -> bool:
        """Store a vote of the authenticated `peer`, and return whether it concerns the next segment.

        An honest peer has executed all but the `MAX_SEGMENTS` latest segments that it signed, so older votes can go.
        """
        if vote.first_index < self._executed.entry_count or self.halt_reason is not None:
            return False
        votes = self._votes.setdefault(peer, {})
        votes.setdefault(vote.first_index, vote)
        if len(votes) > MAX_SEGMENTS:
            del votes[min(votes)]
        is_next = bool(self._segments) and vote.first_index == self._executed.entry_count
        self._is_changed |= is_next
        return is_next

    def on_executed(self, height: Height, executed: tuple[int, Digest]) -> None:
        """Discard what the log now contains, and halt if it contradicts this node's view of the L1."""
        self._height, previous, self._executed = height, self._executed, InboxPosition(*executed)
        self._is_changed |= bool(self._segments)
        if previous == self._executed:
            return
        count, inbox_hash = executed
        self._verified, self._candidate = {}, None
        for votes in self._votes.values():
            for first_index in [each for each in votes if each < count]:
                del votes[first_index]
        while self._segments and self._segments[0].first_index < count:
            segment = self._segments.popleft()
            if segment.end_index >= count and segment.inbox_hash != inbox_hash:
                self.halt(f"the log contains other inbox entries below index {count} than this node's L1 endpoint")

    def send_recent(self, peer: ValidatorIndex) -> None:
        """Send this validator's votes to a peer that has just connected or entered the epoch (F5, E6)."""
        if self._own_index in self._votes:
            self.effects.extend(Send(peer, vote) for vote in self._votes[self._own_index].values())

    def poll(self, signer: Signer | None, now: Instant) -> None:
        """Sign the new segments if there is a `signer`, and include the next one when it is certified and due."""
        if not self._is_changed or self._own_index is None:
            return
        self._is_changed = False
        if signer is not None:
            self._sign(self._votes.setdefault(self._own_index, {}), signer.sign)
        if self._segments and self._candidate is None:
            self._candidate = self._assemble(self._segments[0])
        self._inclusion.include(() if self._candidate is None else (self._candidate,), self._height, now)

    def _sign(self, votes: dict[int, SegmentVote], sign: Callable[[bytes], bytes]) -> None:
        epoch = self._committee.epoch
        for segment in self._segments:
            if segment.first_index not in votes:
                signature = sign(segment.compute_signing_bytes(self._chain_id, epoch))
                votes[segment.first_index] = SegmentVote(epoch, segment.first_index, segment.inbox_hash, signature)
                self.effects.append(Broadcast(votes[segment.first_index]))

    def _assemble(self, segment: Segment) -> InclusionCandidate | None:
        """Verify the new votes for the segment, and return its item if a quorum has signed."""
        validators = self._committee.validators
        message = segment.compute_signing_bytes(self._chain_id, self._committee.epoch)
        for peer, votes in self._votes.items():
            vote = votes.get(segment.first_index)
            if peer in self._verified or vote is None or vote.inbox_hash != segment.inbox_hash:
                continue
            if self._verifier(validators[peer].public_key, message, vote.signature):
                self._verified[peer] = vote.signature
            else:
                del votes[segment.first_index]
                self.effects.append(BanPeer(peer, f"invalid signature on the inbox segment at {segment.first_index}"))
        if not self._committee.is_quorum(self._verified):
            return None
        signatures = [(validators[peer].public_key, self._verified[peer]) for peer in sorted(self._verified)]
        item = encode_inbox_item(segment, self._committee.epoch, signatures)
        return InclusionCandidate(segment.inbox_hash, segment.inbox_hash, item)
