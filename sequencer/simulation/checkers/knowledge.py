"""Model each validator's knowledge, so that monitors can check its decisions.

`ModelTracker` derives a `ValidatorModel` from the validator's disk at startup, the messages that it receives and its
own votes. It calls each `DecisionMonitor` as soon as an honest replica emits a decision, before any disk delay.

The model cannot always know whether the replica accepted a message, for example one from a Byzantine peer. It therefore
tracks both what the validator may know and what it certainly knows. Monitors use the former to decide whether an action
is allowed, and the latter to decide whether an action is required.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from sequencer.simulation.checkers.ledger import Ledger
from sequencer.simulation.runtime.node import Observer
from sequencer.types.batch import Batch
from sequencer.types.block import BlockHeader
from sequencer.types.commitment import Commitment
from sequencer.types.effects import Broadcast, Effect, InstallSnapshot, PersistBatch, Send
from sequencer.types.events import Event, MessageReceived, PeerDisconnected, SnapshotInstalled
from sequencer.types.peer_messages import GetBatches, Have, Hello, PeerMessage, SyncRequest, SyncResponse
from sequencer.types.primitives import Digest, Position, View
from sequencer.types.recovery import RecordKind, VoteRecord
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.vote import Certificate, Proposal, Vote, VoteKind

if TYPE_CHECKING:
    from sequencer.simulation.runtime.node import SimulatedNode

MAX_FUTURE_VIEWS = 16
"""Replicas drop votes and proposals that are more than this many views ahead (C1)."""
MAX_ANSWER_MS = 2_000
"""A sync response that takes longer than this may be ignored (R2)."""
NOBODY = (-1, 0)
_RELEVANT_INPUTS = frozenset({Hello, Batch, PeerDisconnected, type(None)})
"""Inputs that can require a reaction, so that monitors must run even if the replica emitted no effect."""


@dataclass(slots=True)
class Mind:
    """One validator's knowledge since its last start. Times are in its own monotonic milliseconds."""

    view: View = 1
    """The highest view that the validator may have reached."""
    finalized_view: View = 0
    entered_ms: int = 0
    is_entered_by_certificate: bool = False
    """Whether a certificate, rather than a restart, moved the validator into its view."""
    sure_view: View = 1
    """The view that the validator has certainly reached."""
    sure_entered_ms: int = 0
    """The latest time at which it can have entered `certain_view`."""
    sure_finalized_view: View = 0
    view_before: View = 1
    """The value of `certain_view` before the current event."""
    finalized_before: View = 0
    """The value of `certain_finalized_view` before the current event."""
    forged: set[View] = field(default_factory=set)
    """Views for which it received an invalid certificate."""
    missigned: dict[View, str] = field(default_factory=dict)
    """Views with a wrongly signed vote, mapped to "G4" if another validator signed it and to "C1" otherwise."""
    certificates: dict[tuple[VoteKind, View], Digest] = field(default_factory=dict)
    """The certificates that it may hold."""
    certain: set[tuple[VoteKind, View]] = field(default_factory=set)
    """The certificates that it certainly holds. Byzantine votes do not count, as an invalid one can mask a valid
    one.
    """
    fresh: set[tuple[VoteKind, View]] = field(default_factory=set)
    """Certificates learned during the current event."""
    assembled: list[View] = field(default_factory=list)
    """Views whose nullification it assembled from votes during the current event (F6)."""
    kept: list[Batch] = field(default_factory=list)
    """Batches that it persists during the current event."""
    votes: dict[tuple[VoteKind, View, Digest], set[int]] = field(default_factory=lambda: defaultdict(set))
    asked: tuple[int, int] = NOBODY
    """The peer and the deadline of the outstanding sync request (R2)."""
    is_adopting: bool = False
    """Whether it is installing a snapshot, during which it queues incoming messages (R2)."""
    doubtful: dict[tuple[VoteKind, View, Digest], set[int]] = field(default_factory=dict)
    """Votes that it may have dropped, because they preceded a snapshot install or were too far ahead (R2, C1)."""
    decided: set[tuple[RecordKind, View]] = field(default_factory=set)
    """Its own votes and proposals, including those in `logged`."""
    logged: frozenset[tuple[RecordKind, View]] = frozenset()
    """Its own votes and proposals that were in the vote log at startup."""
    installed_view: View = 0
    """The view of the snapshot that it started from, for which it needs no finalization."""
    proposals: dict[View, tuple[Proposal, int]] = field(default_factory=dict)
    """Each view's first proposal and its arrival time. The time is 0 if the view may already have been final."""
    shown: set[tuple[View, Digest]] = field(default_factory=set)
    """Every block that it received from the leader of the block's view (V2)."""
    peer_views: dict[int, View] = field(default_factory=dict)
    """The highest view that each peer has shown in a vote or proposal."""
    views_entered: int = 0
    heard: dict[int, int] = field(default_factory=dict)
    """Per peer: the value of `views_entered` when its last valid vote arrived (T5)."""
    heard_at_entry: dict[int, int] = field(default_factory=dict)
    """A copy of `last_active` from the start of the view, when the leader's inactivity is evaluated (T5)."""
    claims: dict[int, dict[int, Position]] = field(default_factory=lambda: defaultdict(dict))
    """Per lane and validator: the highest position that the validator is known to hold (P4)."""
    reported: dict[int, tuple[Position, Position]] = field(default_factory=dict)
    """Per peer: the (delivered, held) positions that it reported for this validator's lane."""

    def holds(self, kind: VoteKind, view: View, digest: Digest | None = None) -> bool:
        """Return whether the validator may hold the certificate."""
        held = self.certificates.get((kind, view))
        return held is not None and (digest is None or held == digest)

    def claim(self, holder: int, lane: int, position: Position) -> None:
        """Record that `holder` has the lane up to `position`."""
        self.claims[lane][holder] = max(position, self.claims[lane].get(holder, 0))

    def may_look_at(self, view: View) -> bool:
        """Return whether the validator may accept a vote or proposal for `view` (C1, C4)."""
        return self.sure_finalized_view < view <= self.view + MAX_FUTURE_VIEWS

    def is_surely_near(self, view: View) -> bool:
        """Return whether `view` is certainly not too far ahead to be accepted (C1)."""
        return view <= self.sure_view + MAX_FUTURE_VIEWS

    def held_before(self, kind: VoteKind, view: View) -> bool:
        """Return whether the validator certainly held the certificate before the current event."""
        return (kind, view) in self.certain and (kind, view) not in self.fresh


class DecisionMonitor:
    """Base class for checks on an honest validator's decisions. Subclasses override the hooks that they need."""

    def on_vote(self, node: SimulatedNode, mind: Mind, vote: Vote) -> None:
        """Called when the validator casts or resends a vote."""

    def on_proposal(self, node: SimulatedNode, mind: Mind, proposal: Proposal) -> None:
        """Called when the validator makes a new proposal."""

    def on_hello(self, node: SimulatedNode, mind: Mind, peer: int, hello: Hello) -> None:
        """Called when the validator sends the handshake message to `peer`."""

    def on_certificate(self, node: SimulatedNode, mind: Mind, peer: int | None, certificate: Certificate) -> None:
        """Called when the validator sends a certificate. `peer` is None for a broadcast."""

    def on_push(self, node: SimulatedNode, mind: Mind, peer: int, batch: Batch) -> None:
        """Called when the validator pushes a batch to `peer`."""

    def on_fetch(self, node: SimulatedNode, mind: Mind, peer: int, request: GetBatches) -> None:
        """Called when the validator requests batches from `peer`."""

    def on_decided(self, node: SimulatedNode, mind: Mind, event: Event | None, effects: tuple[Effect, ...]) -> None:
        """Called after the other hooks with all effects of a relevant event. `event` is None at startup."""


class Knowledge(Observer):
    """Maintains one `ValidatorModel` per validator and calls the monitors for the honest ones."""

    def __init__(self, ledger: Ledger, validators: int) -> None:
        self._ledger = ledger
        self.minds = [Mind() for _ in range(validators)]
        self._vote: list[Callable[..., None]] = []
        self._proposal: list[Callable[..., None]] = []
        self._hello: list[Callable[..., None]] = []
        self._certificate: list[Callable[..., None]] = []
        self._push: list[Callable[..., None]] = []
        self._fetch: list[Callable[..., None]] = []
        self._decided: list[Callable[..., None]] = []
        self._hooks = {Hello: self._hello, Certificate: self._certificate, Batch: self._push, GetBatches: self._fetch}
        self._message_handlers: dict[type, Callable[..., None]] = {
            Vote: self._learn_vote,
            Certificate: self._learn_certificate,
            Proposal: self._learn_proposal,
            Hello: self._learn_hello,
            Have: self._learn_have,
            SyncResponse: self._learn_blocks,
        }
        self._effect_handlers: dict[type, Callable[..., bool]] = {
            Send: self._on_send,
            Broadcast: self._on_broadcast,
            PersistBatch: self._on_persist_batch,
            InstallSnapshot: self._on_install_snapshot,
        }
        """Handlers by effect type. Each returns whether the monitors' `on_decided` hook must run."""

    def ask(self, monitor: DecisionMonitor) -> None:
        """Register the hooks that `monitor` overrides."""
        for name in ("vote", "proposal", "hello", "certificate", "push", "fetch", "decided"):
            if getattr(type(monitor), f"on_{name}") is not getattr(DecisionMonitor, f"on_{name}"):
                getattr(self, f"_{name}").append(getattr(monitor, f"on_{name}"))

    def on_boot(self, node: SimulatedNode) -> None:
        """Rebuild the model from the validator's disk (R1)."""
        mind = self.minds[node.index] = Mind()
        durable = node.store.durable
        mind.installed_view = 0 if durable.snapshot is None else durable.snapshot.header.view
        final = [block.finalization.view for block in durable.blocks.values() if block.finalization is not None]
        # The replica may resume from a stored finalization that is older than its snapshot.
        mind.sure_finalized_view = max(final, default=mind.installed_view)
        mind.finalized_view = max(mind.sure_finalized_view, mind.installed_view)
        records = [r for r in durable.votes if r.epoch == self._ledger.genesis.committee.epoch and is_of_view(r)]
        mind.decided = {(record.kind, record.number) for record in records}
        mind.logged = frozenset(mind.decided)
        highest = max((record.number for record in records), default=0)
        mind.view, mind.sure_view = (max(view + 1, highest) for view in (mind.finalized_view, mind.sure_finalized_view))
        mind.entered_ms = mind.sure_entered_ms = node.get_instant().mono_ms
        for batch in durable.batches.values():
            mind.claim(node.index, batch.header.lane, batch.header.position)
        for certificate in durable.certificates.values():
            self._add_certificate(node, mind, certificate.kind, certificate.view, certificate.digest)
        for record in sorted(records, key=lambda record: (record.number, record.kind)):
            if record.kind is not RecordKind.PROPOSAL and record.number > mind.finalized_view:
                self._add_vote(node, mind, node.index, VoteKind(record.kind), record.number, record.digest)
        mind.is_entered_by_certificate = False
        mind.view_before, mind.finalized_before = mind.sure_view, mind.sure_finalized_view

    def on_installed(self, node: SimulatedNode, header: BlockHeader, commitment: Commitment) -> None:
        """Treat the block of an installed snapshot as final (R2)."""
        mind = self.minds[node.index]
        mind.installed_view = header.view
        mind.finalized_view = max(mind.finalized_view, header.view)

    def _reset_for_snapshot(self, node: SimulatedNode, mind: Mind) -> None:
        """Discard the knowledge that may not survive a snapshot install (R2).

        Certificates survive, because peers may need them to make progress (F4).
        """
        mind.is_entered_by_certificate = False
        mind.asked = NOBODY
        mind.doubtful = {key: voters - {node.index} for key, voters in mind.votes.items()}
        mind.proposals.clear()
        mind.peer_views.clear()
        mind.heard.clear()
        mind.heard_at_entry.clear()
        mind.views_entered = 0

    def on_handled(self, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        """Update the model from the event, then check the validator's reaction."""
        mind = self.minds[node.index]
        mind.view_before, mind.finalized_before = mind.sure_view, mind.sure_finalized_view
        if mind.fresh:
            mind.fresh = set()
        if mind.assembled:
            mind.assembled = []
        if mind.kept:
            mind.kept = []
        received: PeerMessage | Event | None = event
        if isinstance(event, MessageReceived):
            received = event.message
            handler = self._message_handlers.get(type(received))
            if handler is not None:
                handler(node, mind, event.peer, received)
        elif isinstance(event, PeerDisconnected):
            mind.reported.pop(event.peer, None)
            if mind.asked[0] == event.peer:
                mind.asked = NOBODY
        elif isinstance(event, SnapshotInstalled):
            self._reset_for_snapshot(node, mind)
            mind.is_adopting = False
            mind.view_before = mind.finalized_before = 0  # The queued messages are all handled within this event.
            mind.sure_entered_ms = node.get_instant().mono_ms  # View timers start again, as they do after a restart.
        is_relevant = (
            type(received) in _RELEVANT_INPUTS
            or bool(mind.assembled)
            or (type(received) is Vote and is_late(received, mind))
        )
        if effects or is_relevant:
            self._on_effects(node, mind, event, effects, is_relevant)

    def _on_effects(
        self, node: SimulatedNode, mind: Mind, event: Event | None, effects: tuple[Effect, ...], is_relevant: bool
    ) -> None:
        """Run the monitors on each effect and then on the event as a whole."""
        is_observer = node.replica is None or node.replica.observer_reason is not None
        is_checked = node.index not in self._ledger.faulty and not is_observer
        for effect in effects:
            handler = self._effect_handlers.get(type(effect))
            if handler is not None:
                is_relevant |= handler(node, mind, effect, is_checked)
        if is_checked and is_relevant:
            for hook in self._decided:
                hook(node, mind, event, effects)

    def _on_send(self, node: SimulatedNode, mind: Mind, effect: Send, is_checked: bool) -> bool:
        if isinstance(effect.message, SyncRequest):
            mind.asked = (effect.peer, node.get_instant().mono_ms + MAX_ANSWER_MS)
        return self._on_outgoing(node, mind, effect.peer, effect.message, is_checked)

    def _on_broadcast(self, node: SimulatedNode, mind: Mind, effect: Broadcast, is_checked: bool) -> bool:
        return self._on_outgoing(node, mind, None, effect.message, is_checked)

    def _on_persist_batch(self, node: SimulatedNode, mind: Mind, effect: PersistBatch, is_checked: bool) -> bool:
        mind.kept.append(effect.batch)
        mind.claim(node.index, effect.batch.header.lane, effect.batch.header.position)
        return True

    def _on_install_snapshot(self, node: SimulatedNode, mind: Mind, effect: InstallSnapshot, is_checked: bool) -> bool:
        self._reset_for_snapshot(node, mind)
        mind.is_adopting = True
        return False

    def _on_outgoing(
        self, node: SimulatedNode, mind: Mind, peer: int | None, message: PeerMessage, is_checked: bool
    ) -> bool:
        """Check and record an outgoing message. Return whether it is a vote or a proposal."""
        if isinstance(message, (Vote, Proposal)):
            if not is_checked:
                self._check_observer(node)
            if isinstance(message, Proposal) and peer is not None and self._is_repeated(mind, message):
                return True
            if isinstance(message, Vote):
                self._on_own_vote(node, mind, message, is_checked)
            else:
                self._call_hooks(self._proposal if is_checked else (), node, mind, message)
                mind.decided.add((RecordKind.PROPOSAL, message.header.view))
                self._record_proposal(node, mind, message)
            return True
        if is_checked:
            hooks = self._hooks.get(type(message))
            if hooks is not None and (peer is not None or isinstance(message, Certificate)):
                self._call_hooks(hooks, node, mind, peer, message)
        return False

    def _is_repeated(self, mind: Mind, proposal: Proposal) -> bool:
        """Return whether the leader is resending its proposal, as it does for a newly connected peer (F5)."""
        view = proposal.header.view
        has_proposed = (RecordKind.PROPOSAL, view) in mind.decided
        return has_proposed and mind.proposals.get(view, (None, 0))[0] == proposal

    def _on_own_vote(self, node: SimulatedNode, mind: Mind, vote: Vote, is_checked: bool) -> None:
        self._call_hooks(self._vote if is_checked else (), node, mind, vote)
        mind.decided.add((RecordKind(vote.kind), vote.view))
        self._add_vote(node, mind, node.index, vote.kind, vote.view, vote.digest)

    def _check_observer(self, node: SimulatedNode) -> None:
        if node.replica is not None and node.replica.observer_reason is not None:
            self._ledger.report("D1", 0, node.index, f"signed while in observer mode: {node.replica.observer_reason}")

    @staticmethod
    def _call_hooks(hooks: Iterable[Callable[..., None]], *arguments: object) -> None:
        for hook in hooks:
            hook(*arguments)

    def _learn_vote(self, node: SimulatedNode, mind: Mind, peer: int, vote: Vote) -> None:
        reached = vote.view + (vote.kind is VoteKind.FINALIZE)
        mind.peer_views[peer] = max(reached, mind.peer_views.get(peer, 0))
        if vote.entry_certificate is not None and vote.entry_certificate.view + 1 > mind.sure_view:
            self._learn_certificate(
                node, mind, peer, vote.entry_certificate, is_certainly_read=vote.entry_certificate.view + 1 > mind.view
            )
        is_signed = self._ledger.is_signed(peer, vote)
        if is_signed:
            mind.heard[peer] = mind.views_entered
        if not mind.may_look_at(vote.view):
            return
        if is_signed:
            if not mind.is_surely_near(vote.view):
                mind.doubtful.setdefault((vote.kind, vote.view, vote.digest), set()).add(peer)
            self._add_vote(node, mind, peer, vote.kind, vote.view, vote.digest)
        else:
            is_relayed = self._ledger.is_signed_by_anybody(vote)
            mind.missigned[vote.view] = "G4" if is_relayed else "C1"

    def _learn_certificate(
        self, node: SimulatedNode, mind: Mind, peer: int, certificate: Certificate, is_certainly_read: bool = True
    ) -> None:
        is_known = (certificate.kind, certificate.view) in mind.certain
        if is_known or certificate.view < mind.sure_finalized_view:
            return
        if self._ledger.is_genuine(certificate):
            # An invalid part of a Byzantine peer's message can make the replica discard the valid parts.
            is_certain = is_certainly_read and peer not in self._ledger.faulty and not mind.is_adopting
            self._add_certificate(node, mind, certificate.kind, certificate.view, certificate.digest, is_certain)
        else:
            mind.forged.add(certificate.view)

    def _learn_proposal(self, node: SimulatedNode, mind: Mind, peer: int, proposal: Proposal) -> None:
        mind.peer_views[peer] = max(proposal.header.view, mind.peer_views.get(peer, 0))
        is_leader = peer == self._ledger.genesis.committee.get_leader(proposal.header.view)
        is_authentic = is_leader and self._is_valid(peer, proposal)
        if is_authentic:
            mind.shown.add((proposal.header.view, proposal.header.digest))
        if not mind.may_look_at(proposal.header.view):
            return
        is_near = mind.is_surely_near(proposal.header.view)
        for certificate in proposal.justification:
            self._learn_certificate(node, mind, peer, certificate, is_certainly_read=is_near)
        if is_near and is_authentic:
            self._record_proposal(node, mind, proposal)

    def _is_valid(self, peer: int, proposal: Proposal) -> bool:
        """Return whether the proposal is well-formed and signed by `peer`. Honest peers are not verified (V2)."""
        if peer not in self._ledger.faulty:
            return True
        header = proposal.header
        message = compute_signing_bytes(
            self._ledger.genesis.chain_id, header.epoch, SignatureKind.PROPOSAL, header.view, header.digest
        )
        return len(header.cut) == len(self.minds) and self._ledger.verify(peer, message, proposal.signature)

    def _record_proposal(self, node: SimulatedNode, mind: Mind, proposal: Proposal) -> None:
        view, now_ms = proposal.header.view, node.get_instant().mono_ms
        mind.shown.add((view, proposal.header.digest))
        if view > mind.sure_finalized_view:
            mind.proposals.setdefault(view, (proposal, now_ms if view > mind.finalized_view else 0))

    def _learn_hello(self, node: SimulatedNode, mind: Mind, peer: int, hello: Hello) -> None:
        for certificate in hello.certificates:
            self._learn_certificate(node, mind, peer, certificate)
        for vote in hello.votes:
            self._learn_vote(node, mind, peer, vote)
        mind.reported.setdefault(peer, (0, 0))
        self._learn_have(node, mind, peer, hello.have)

    def _learn_have(self, node: SimulatedNode, mind: Mind, peer: int, have: Have) -> None:
        """Record the peer's lane positions. They affect pushing only after the peer's hello (L2b)."""
        if len(have.delivered) != len(self.minds):
            return
        held = 0
        for entry in have.entries:
            mind.claim(peer, entry.lane, entry.position)
            if entry.lane == node.index:
                held = max(held, entry.position)
        before = mind.reported.get(peer)
        if before is not None:
            mind.reported[peer] = (max(before[0], have.delivered[node.index]), max(before[1], held))

    def _learn_blocks(self, node: SimulatedNode, mind: Mind, peer: int, response: SyncResponse) -> None:
        """Learn the finalizations in a sync response. Only a timely, requested response is certain to be read (R2)."""
        sync_peer, until_ms = mind.asked
        is_certainly_read = peer == sync_peer and node.get_instant().mono_ms < until_ms
        if peer == sync_peer:
            mind.asked = NOBODY
        for block in response.blocks:
            if block.finalization is not None:
                self._learn_certificate(node, mind, peer, block.finalization, is_certainly_read)

    def _add_vote(
        self, node: SimulatedNode, mind: Mind, signer: int, kind: VoteKind, view: View, digest: Digest
    ) -> None:
        if (kind, view) in mind.certain:
            return
        voters = mind.votes[kind, view, digest]
        voters.add(signer)
        if self._ledger.is_quorum(voters):
            uncertain = mind.doubtful.get((kind, view, digest), set()) if mind.doubtful else set()
            certain_voters = voters - self._ledger.faulty - uncertain
            is_certain = not mind.is_adopting and self._ledger.is_quorum(certain_voters)
            # If the validator may hold a later finalization, it need not count these votes (C4).
            is_open = view > mind.finalized_view and (kind, view) not in mind.certificates
            if kind is VoteKind.NULLIFY and is_certain and is_open:
                mind.assembled.append(view)
            self._add_certificate(node, mind, kind, view, digest, is_certain)

    def _add_certificate(
        self, node: SimulatedNode, mind: Mind, kind: VoteKind, view: View, digest: Digest, is_certain: bool = True
    ) -> None:
        """Record a certificate, and advance the view and the finalized view accordingly (C3, C4)."""
        mind.certificates[kind, view] = digest
        mind.fresh.add((kind, view))
        if is_certain:
            mind.certain.add((kind, view))
            if view >= mind.sure_view:
                mind.sure_view = view + 1
                mind.sure_entered_ms = node.get_instant().mono_ms
            if kind is VoteKind.FINALIZE:
                mind.sure_finalized_view = max(mind.sure_finalized_view, view)
        if kind is VoteKind.FINALIZE:
            mind.finalized_view = max(mind.finalized_view, view)
        if view >= mind.view:
            mind.view = view + 1
            mind.views_entered += 1
            mind.heard_at_entry = dict(mind.heard)
            mind.entered_ms = node.get_instant().mono_ms
            mind.is_entered_by_certificate = True


def is_late(vote: Vote, mind: Mind) -> bool:
    """Return whether a received vote shows that its sender is lagging and needs a certificate (F4)."""
    return vote.view < mind.view_before and (vote.is_resend or vote.kind is VoteKind.NULLIFY)


def is_of_view(record: VoteRecord) -> bool:
    """Return whether the record's number is a view, rather than a lane position or a height."""
    return record.kind in (RecordKind.PROPOSAL, RecordKind.NOTARIZE, RecordKind.NULLIFY, RecordKind.FINALIZE)
