"""Check each vote and proposal against the information that the validator had when it made it.

`ModelTracker` calls these monitors with a `ValidatorModel`, which gives the validator's view and certificates as
reconstructed from the messages that it received.

A quorum of votes forms a certificate. A cut holds the last ordered batch of each validator.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Effect, PersistVote
from sequencer.protocol.host.events import Event
from sequencer.protocol.host.peer_messages import Hello, PeerMessage
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import View
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory, get_unit
from sequencer.testing.simulation.checkers.validator.knowledge import DecisionMonitor, ValidatorModel, is_view_record
from sequencer_spec.consensus import voting

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode

_PERSIST_RULES = {
    RecordKind.PROPOSAL: "P5",
    RecordKind.NOTARIZE: "V10",
    RecordKind.NULLIFY: "V11",
    RecordKind.FINALIZE: "V12",
}
"""The rule that requires each kind of message to be logged before it is sent."""


class VoteMonitor(DecisionMonitor):
    """Checks that votes are unique, belong to the current view and are logged first (V1, V2, V10-V12, C3, C4)."""

    def __init__(self, history: EpochHistory) -> None:
        self._history = history

    def on_vote(self, node: SimulatedNode, model: ValidatorModel, vote: Vote) -> None:
        """Check a new vote. A resent vote was checked when it was first cast."""
        if not vote.is_resend and not check_conflict(self._history, node.index, model, vote.kind, vote.view):
            self._check_view(node.index, model, vote)
            if vote.kind is VoteKind.NOTARIZE:
                self._check_first(node.index, model, vote)
            if vote.kind is VoteKind.FINALIZE:
                self._check_finalize(node.index, model, vote)

    def _check_first(self, node: int, model: ValidatorModel, vote: Vote) -> None:
        """Check that a notarize vote is for the first valid proposal from the view's leader (V2)."""
        if (vote.view, vote.digest) not in model.proposed_blocks:
            self._history.report("V2", vote.view, node, "voted for a block that it did not get from the leader")
            return
        first = model.proposals.get(vote.view)
        if first is not None and first[0].header.digest != vote.digest:
            self._history.report("V2", vote.view, node, "voted for a proposal other than the view's first")

    def _check_view(self, node: int, model: ValidatorModel, vote: Vote) -> None:
        view = vote.view
        report = self._history.report
        if view <= model.finalized_before:
            report("C4", view, node, f"voted at or below the finalized view {model.finalized_before}")
        if view > model.view:
            reason_view = view if vote.kind is VoteKind.FINALIZE else view - 1
            rule, cause = find_cause(self._history, model, reason_view)
            report(rule, view, node, f"voted beyond view {model.view}: {cause}")
        elif view < model.view_before and vote.kind is not VoteKind.FINALIZE:
            report("V1", view, node, f"voted in a past view while in view {model.view_before}")

    def _check_finalize(self, node: int, model: ValidatorModel, vote: Vote) -> None:
        report = self._history.report
        view = vote.view
        if not model.holds(VoteKind.NOTARIZE, view, vote.digest):
            rule, cause = find_cause(self._history, model, view)
            report("V12" if rule == "C3" else rule, view, node, f"voted finalize without a notarization: {cause}")
        elif model.held_before(VoteKind.NOTARIZE, view):
            report("V12", view, node, "voted finalize for a notarization that it already held")
        if view < model.view_before:
            report("V12", view, node, f"voted finalize after moving on to view {model.view_before}")
        if model.held_before(VoteKind.NULLIFY, view):
            report("V12", view, node, "voted finalize while holding the view's nullification")

    def on_decided(
        self, node: SimulatedNode, model: ValidatorModel, event: Event | None, effects: tuple[Effect, ...]
    ) -> None:
        """Check that each new vote or proposal is persisted before it is broadcast (P5, V10, V11, V12)."""
        if event is None and not model.is_installing:
            self._check_start(node, model)
        written: set[tuple[RecordKind, View]] = set()
        for index, effect in enumerate(effects):
            if isinstance(effect, PersistVote):
                written.add((effect.record.kind, effect.record.number))
            elif isinstance(effect, Broadcast):
                key = _get_record_key(effect.message)
                if key is not None and key not in written and any(_writes(later, key) for later in effects[index:]):
                    detail = f"sent {key[0].name.lower()} before logging it"
                    self._history.report(_PERSIST_RULES[key[0]], key[1], node.index, detail, get_unit(key[0]))

    def _check_start(self, node: SimulatedNode, model: ValidatorModel) -> None:
        """Check that a validator restarts in the view that its vote log implies (R1)."""
        view = 0 if node.replica is None else node.replica.get_statistics().view
        highest = max((number for _, number in model.logged), default=0)
        if view > model.view:
            self._history.report("R1", view, node.index, f"started in view {view}, expected at most {model.view}")
        if view < highest:
            self._history.report("R1", view, node.index, f"started in view {view}, below logged view {highest}")

    def on_hello(self, node: SimulatedNode, model: ValidatorModel, peer: int, hello: Hello) -> None:
        """Check that the announced finalized view is backed by a finalization (C4)."""
        if hello.finalized_view > model.finalized_view:
            self._history.report("C4", hello.finalized_view, node.index, "announced finality without a certificate")


class ProposalMonitor(DecisionMonitor):
    """Checks the leader, parent, justification, cut and timing of each proposal (E7, P1, P3-P5, V5)."""

    def __init__(self, history: EpochHistory) -> None:
        self._history = history
        self._parameters = history.genesis.parameters

    def get_leader(self, view: View) -> int:
        """Return the leader of a view according to the specification's schedule (E7)."""
        schedule = self._history.leader_override or self._history.committee.schedule
        return schedule[view % len(schedule)]

    def on_proposal(self, node: SimulatedNode, model: ValidatorModel, proposal: Proposal) -> None:
        header = proposal.header
        report = self._history.report
        view = header.view
        if self.get_leader(view) != node.index:
            report("E7", view, node.index, f"proposed in a view led by validator {self.get_leader(view)}")
        check_conflict(self._history, node.index, model, RecordKind.PROPOSAL, view)
        if view > model.view:
            rule, cause = find_cause(self._history, model, view - 1)
            report(rule, view, node.index, f"proposed beyond view {model.view}: {cause}")
        parent = self._history.headers.get(header.parent_digest)
        self._check_parent(node.index, model, header)
        self._check_justification(node.index, model, proposal)
        if parent is not None:
            self._check_time(node, model, header, parent)
            self._check_cut(node.index, header, parent)

    def _check_parent(self, node: int, model: ValidatorModel, header: BlockHeader) -> None:
        """Check that the parent is the specification's choice for some knowledge that the leader may have (P1)."""

        def is_notarized(view: View) -> bool:
            return view > model.finalized_before and model.held_before(VoteKind.NOTARIZE, view)

        is_nullified = partial(model.holds, VoteKind.NULLIFY)
        chosen = voting.choose_parent_view(header.view, header.parent_view, is_notarized, is_nullified)
        if chosen != header.parent_view:
            if chosen is None:
                cause = "without a nullification of each later view"
            else:
                cause = f"instead of view {chosen}"
            self._history.report("P1", header.view, node, f"built on view {header.parent_view} {cause}")

    def _check_justification(self, node: int, model: ValidatorModel, proposal: Proposal) -> None:
        """Check that the proposal carries certificates for its parent and for each skipped view (P3).

        A justification of the maximum length may be truncated, and a parent from a snapshot needs no certificate.
        """
        header = proposal.header
        report = self._history.report
        included = {(certificate.kind, certificate.view) for certificate in proposal.justification}
        if len(included) >= self._parameters.max_justification_certificates:
            return
        kinds = (VoteKind.NOTARIZE, VoteKind.FINALIZE)
        is_held = any(model.held_before(kind, header.parent_view) for kind in kinds)
        if (
            is_held
            and header.parent_view > model.installed_view
            and not any((kind, header.parent_view) in included for kind in kinds)
        ):
            report("P3", header.view, node, f"justification lacks a certificate for parent view {header.parent_view}")
        for skipped in voting.list_skipped_views(header.view, header.parent_view):
            if (VoteKind.NULLIFY, skipped) not in included:
                report("P3", header.view, node, f"justification lacks the nullification of view {skipped}")

    def _check_cut(self, node: int, header: BlockHeader, parent: BlockHeader) -> None:
        for lane in voting.list_invalid_lanes(header, parent, self._parameters.max_lane_advance):
            detail = f"moved lane {lane} from {parent.cut[lane].position} to {header.cut[lane].position}"
            self._history.report("V5", header.view, node, detail)

    def _check_time(self, node: SimulatedNode, model: ValidatorModel, header: BlockHeader, parent: BlockHeader) -> None:
        report = self._history.report
        view = header.view
        now = node.get_instant()
        if header.time_ms != voting.compute_block_time(parent, now.wall_ms):
            report("P5", view, node.index, "block time does not follow from the clock and the parent's time")
        received_ms = model.proposals[parent.view][1] if parent.view in model.proposals else 0
        if parent.is_closing or parent.is_suffix:
            due_ms = model.entered_ms  # A suffix block is not paced (E4).
        elif header.cut == parent.cut:
            due_ms = model.entered_ms + self._get_idle_ms(model, parent)
        else:
            grandparent = self._history.headers.get(parent.parent_digest, parent) if parent.view else parent
            pace_ms = voting.compute_pace(parent, grandparent, self._parameters.pace_ms)
            if node.has_measured_load:
                pace_ms = min(pace_ms, voting.compute_lowest_pace_limit(self._parameters.pace_ms))
            due_ms = max(model.entered_ms, received_ms + pace_ms)
        if view == model.view and now.mono_ms < due_ms:
            report("P4", view, node.index, f"proposed {due_ms - now.mono_ms} ms too early")

    def _get_idle_ms(self, model: ValidatorModel, parent: BlockHeader) -> int:
        """Return the wait before an empty block, which is shorter if a weak quorum holds unordered batches (P4)."""
        for lane, before in enumerate(parent.cut):
            if self._history.is_weak_quorum(
                peer for peer, held in model.haves.get(lane, {}).items() if held > before.position
            ):
                return min(self._parameters.idle_ms, self._parameters.view_timeout_base_ms)
        return self._parameters.idle_ms


def check_conflict(history: EpochHistory, node: int, model: ValidatorModel, kind: int, view: View) -> bool:
    """Report an earlier signature in the view that forbids a new one of `kind`, and return whether there is one."""
    conflict = voting.find_conflict(kind, view, model.signed)
    if conflict is None:
        return False
    before, rule = conflict
    detail = f"signed {RecordKind(kind).name.lower()} after {RecordKind(before).name.lower()}"
    history.report("R1" if before == kind and (before, view) in model.logged else rule, view, node, detail)
    return True


def find_cause(history: EpochHistory, model: ValidatorModel, view: View) -> tuple[str, str]:
    """Return the likely rule and cause when a validator acts on a certificate for `view` that it cannot have."""
    if view in model.bad_signatures:
        return model.bad_signatures[view], "it counted a vote that the sending peer did not sign"
    if view in model.forged:
        return "C2", "it accepted a forged certificate"
    counts = [len(voters) for key, voters in model.votes.items() if key[1] == view and history.is_weak_quorum(voters)]
    if counts:
        return "G1", f"it treated {max(counts)} votes as a quorum"
    return "C3", "the previous view has no certificate"


def _get_record_key(message: PeerMessage) -> tuple[RecordKind, View] | None:
    if isinstance(message, Vote) and not message.is_resend:
        return RecordKind(message.kind), message.view
    if not isinstance(message, Proposal):
        return None
    return (RecordKind.PROPOSAL, message.header.view)


def _writes(effect: Effect, key: tuple[RecordKind, View]) -> bool:
    return isinstance(effect, PersistVote) and (effect.record.kind, effect.record.number) == key


class JustificationMonitor(DecisionMonitor):
    """Checks that the certificates that justify a vote are logged no later than the vote (D1).

    These are the notarizations and nullifications between the finalized view and the vote's view. After a crash, the
    logged votes alone may not be enough to rebuild them.
    """

    def __init__(self, history: EpochHistory, validators: int) -> None:
        self._history = history
        self._logged: list[set[tuple[VoteKind, View]]] = [set() for _ in range(validators)]
        """Per validator: the certificates that it has logged or queued for logging."""

    def on_decided(
        self, node: SimulatedNode, model: ValidatorModel, event: Event | None, effects: tuple[Effect, ...]
    ) -> None:
        if event is None:
            durable = node.store.durable
            self._logged[node.index] = set(durable.certificates) if durable.epoch == self._history.number else set()
        for effect in effects:
            if isinstance(effect, PersistVote) and is_view_record(effect.record):
                self._logged[node.index].update((held.kind, held.view) for held in effect.certificates)
                self._check(node.index, model, effect.record.number)

    def _check(self, node: int, model: ValidatorModel, voted: View) -> None:
        for view in range(model.finalized_view + 1, voted):
            for kind in (VoteKind.NOTARIZE, VoteKind.NULLIFY):
                if model.held_before(kind, view) and (kind, view) not in self._logged[node]:
                    detail = f"voted in view {voted} without logging its certificate for view {view}"
                    self._history.report("D1", view, node, detail)
                    return
