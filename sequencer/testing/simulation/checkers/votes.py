"""Check the messages that honest validators sign, across crashes and restarts.

These checkers compare each message with the global history of the run at the time it leaves the node.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import FLAG_OPTIMISTIC, BlockHeader, Proposal
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.effects import Effect, PersistVote
from sequencer.protocol.host.peer_messages import Hello, PeerMessage
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.primitives import Digest, Epoch, View
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory, get_unit
from sequencer.testing.simulation.runtime.node import Observer
from sequencer_spec.consensus import voting

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode
    from sequencer.testing.simulation.runtime.store import StoreRecord

_VIEW_KINDS = (RecordKind.PROPOSAL, RecordKind.NOTARIZE, RecordKind.NULLIFY, RecordKind.FINALIZE)


class DoubleSignChecker(Observer):
    """Checks that an honest validator never equivocates and logs every signed message first (I9, I10, D1, L1b)."""

    sent_types = (Vote, Proposal, CommitmentVote, Hello, Batch)

    def __init__(self, history: EpochHistory, validators: int) -> None:
        self._history = history
        self._signed: list[dict[tuple[RecordKind, int], Digest]] = [{} for _ in range(validators)]
        """Per validator: everything that it has signed and sent, including before a crash."""
        self._floor: list[View] = [0] * validators
        """Per validator: the highest logged view at its last start. It must cast no new vote below that view (R1)."""
        self._view: list[View] = [0] * validators
        """Per validator: the highest view in which it has voted (I10)."""
        self._logged: list[frozenset[VoteRecord]] = [frozenset()] * validators
        """Per validator: its vote log at its last start. These votes may be resent (R1)."""
        self._recorded: list[dict[tuple[RecordKind, int], Digest]] = [{} for _ in range(validators)]
        """Per validator: everything that it has ever logged."""

    def on_boot(self, node: SimulatedNode) -> None:
        self._logged[node.index] = frozenset(node.store.durable.votes)
        views = [
            record.number
            for record in node.store.durable.votes
            if record.kind in _VIEW_KINDS and record.epoch == self._history.number
        ]
        self._floor[node.index] = self._view[node.index] = max(views, default=0)

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        for record in votes:
            before = self._recorded[node.index].setdefault((record.kind, record.number), record.digest)
            if before != record.digest:
                self._history.report(
                    "I9",
                    record.number,
                    node.index,
                    f"logged conflicting {_name(record)} records",
                    get_unit(record.kind),
                )

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if isinstance(message, Vote):
            self._on_vote(node, message)
        elif isinstance(message, Proposal):
            self._on_signed_message(
                node, RecordKind.PROPOSAL, message.header.epoch, message.header.view, message.header.digest
            )
        elif isinstance(message, CommitmentVote):
            self._on_signed_message(node, RecordKind.COMMITMENT, message.epoch, message.height, message.digest)
        elif isinstance(message, Hello):
            for vote in message.votes:
                self._on_vote(node, vote)
        elif isinstance(message, Batch) and message.header.lane == node.index:
            self._record_signature(node, RecordKind.OWN_BATCH, message.header.position, message.digest)
            header = message.header
            if message.digest not in node.store.durable.batches:
                self._history.report(
                    "L1", header.position, node.index, "own batch sent before it is durable", "position"
                )
            record = VoteRecord(RecordKind.OWN_BATCH, header.epoch, header.position, message.digest)
            if record not in node.store.durable.votes:
                self._history.report(
                    "D1", header.position, node.index, "own batch sent before its record is durable", "position"
                )

    def _on_signed_message(
        self, node: SimulatedNode, kind: RecordKind, epoch: Epoch, number: int, digest: Digest
    ) -> None:
        if VoteRecord(kind, epoch, number, digest) not in node.store.durable.votes:
            self._history.report(
                "D1", number, node.index, f"{kind.name.lower()} sent before it is durable", get_unit(kind)
            )
        self._record_signature(node, kind, number, digest)

    def _on_vote(self, node: SimulatedNode, vote: Vote) -> None:
        record = VoteRecord(RecordKind(vote.kind), vote.epoch, vote.view, vote.digest)
        if (record.kind, vote.view) not in self._signed[node.index]:
            if record not in node.store.durable.votes:
                self._history.report("D1", vote.view, node.index, f"{_name(record)} sent before it is durable")
            if record not in self._logged[node.index]:
                self._check_order(node.index, record)
        self._record_signature(node, record.kind, vote.view, vote.digest)

    def _check_order(self, node: int, record: VoteRecord) -> None:
        """Check a new vote against those sent before it."""
        signed = self._signed[node]
        report = self._history.report
        view = record.number
        if view < self._floor[node]:
            report("R1", view, node, f"new {_name(record)} below view {self._floor[node]} of the vote log")
        if conflict := voting.find_conflict(record.kind, view, signed):
            before, rule = conflict
            report(rule, view, node, f"{_name(record)} after {RecordKind(before).name.lower()}")
        if view < self._view[node]:
            rule = "V12" if record.kind is RecordKind.FINALIZE else "I10"
            report(rule, view, node, f"new {_name(record)} after a vote in view {self._view[node]}")
        self._view[node] = max(self._view[node], view)

    def _record_signature(self, node: SimulatedNode, kind: RecordKind, number: int, digest: Digest) -> None:
        before = self._signed[node.index].setdefault((kind, number), digest)
        if before != digest:
            self._history.report(
                "I9", number, node.index, f"signed conflicting {kind.name.lower()} messages", get_unit(kind)
            )


class VotingRulesChecker(Observer):
    """Checks that notarize votes are only for valid blocks that extend a notarized parent (V2-V9, E3, E4)."""

    sent_types = (Vote, Hello)
    effect_types = (PersistVote,)

    def __init__(self, history: EpochHistory) -> None:
        self._history = history
        self._max_advance = history.genesis.parameters.max_lane_advance
        self._drift_ms = history.genesis.parameters.max_clock_drift_ms
        self._checked: set[tuple[int, Digest]] = set()
        self._decided_ms: dict[tuple[int, Digest], int] = {}
        """The voter's wall clock when it decided to vote (V7). The clock may jump before the vote is sent."""

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        """Record vote times and proposed headers. A leader can crash after logging a proposal but before sending it."""
        if isinstance(effect, PersistVote) and effect.record.kind is RecordKind.NOTARIZE:
            self._decided_ms[node.index, effect.record.digest] = node.get_instant().wall_ms
        elif isinstance(effect, PersistVote) and effect.record.kind is RecordKind.PROPOSAL:
            assert effect.header is not None  # Proposal records always carry the header.
            self._history.headers.setdefault(effect.record.digest, effect.header)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        """Check notarize votes, including those that first appear in a hello after a crash."""
        candidates = message.votes if isinstance(message, Hello) else (message,)
        for vote in candidates:
            if isinstance(vote, Vote) and vote.kind is VoteKind.NOTARIZE:
                self._on_notarize(node, vote)

    def _on_notarize(self, node: SimulatedNode, vote: Vote) -> None:
        header = self._history.headers.get(vote.digest)
        if header is None:
            self._history.report("V2", vote.view, node.index, "voted for a block that was never proposed")
        elif (node.index, vote.digest) not in self._checked:
            self._checked.add((node.index, vote.digest))
            self._check_parent(node.index, header)
            self._check_header(node, header)

    def _check_parent(self, node: int, header: BlockHeader) -> None:
        has = self._history.has_certificate
        report = self._history.report
        view = header.view
        if not header.parent_view < view or not has(VoteKind.NOTARIZE, header.parent_view, header.parent_digest):
            notarized = self._history.certificates.get((VoteKind.NOTARIZE, header.parent_view), ())
            actual = notarized[0].hex()[:8] if notarized else "no block"
            parent = f"{header.parent_digest.hex()[:8]} of view {header.parent_view}"
            report("V3", view, node, f"it voted for a block with the parent {parent}, but that view notarized {actual}")
        for skipped in voting.list_skipped_views(view, header.parent_view):
            if not has(VoteKind.NULLIFY, skipped):
                report("V3", view, node, f"it voted for a block that skips view {skipped}, which is not nullified")

    def _check_header(self, node: SimulatedNode, header: BlockHeader) -> None:
        report = self._history.report
        view = header.view
        if header.flags & FLAG_OPTIMISTIC:
            report("V9", view, node.index, f"the block has the unknown flags {header.flags:#x}")
        parent = self._history.headers.get(header.parent_digest)
        if parent is None or not voting.is_height_valid(header, parent):
            report("V4", view, node.index, "the height is not the parent's plus 1")
            return
        if header.flags != (flags := self._history.get_flags(header, parent)):
            report("E3", view, node.index, f"the block has the flags {header.flags:#x} instead of {flags:#x}")
        if header.is_suffix and header.cut != parent.cut:
            report("E4", view, node.index, "the suffix block orders batches")
        for lane in voting.list_invalid_lanes(header, parent, self._max_advance):
            detail = f"lane {lane} moves from {parent.cut[lane].position} to {header.cut[lane].position}"
            report("V5", view, node.index, detail)
        wall_ms = self._decided_ms.get((node.index, header.digest), node.get_instant().wall_ms)
        if not voting.is_time_valid(header, parent) or voting.compute_vote_delay(
            header, parent, wall_ms, self._drift_ms
        ):
            allowed = f"{parent.time_ms + 1} to {wall_ms + self._drift_ms}"
            report("V7", view, node.index, f"it voted for the block time {header.time_ms}, but may accept {allowed}")


def _name(record: VoteRecord) -> str:
    return record.kind.name.lower()
