"""Track each validator's knowledge, so that monitors can check its decisions with the rules of `sequencer_spec`.

`ModelTracker` derives a `ValidatorModel` from the validator's disk at startup, the messages that it receives and its
own votes. It calls each `DecisionMonitor` as soon as an honest replica emits a decision, before any disk delay.

The model cannot always know whether the replica accepted a message, for example one from a Byzantine peer. It therefore
tracks both what the validator may know and what it certainly knows. Monitors use the former to decide whether an action
is allowed, and the latter to decide whether an action is required.

Its owner pushes them to every peer.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.host.effects import BanPeer, Broadcast, Effect, InstallSnapshot, PersistBatch, Send
from sequencer.protocol.host.events import Event, MessageReceived, PeerDisconnected, SnapshotInstalled
from sequencer.protocol.host.peer_messages import (
    ForwardedProposal,
    GetBatches,
    Have,
    Hello,
    PeerMessage,
    SyncRequest,
    SyncResponse,
)
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.primitives import Digest, Position, View
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.runtime.node import Observer
from sequencer_spec.consensus import voting

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode

SYNC_TIMEOUT_MS = 2_000
"""A sync response that takes longer than this may be ignored (R2)."""
NO_REQUEST = (-1, 0)
_RELEVANT_INPUTS = frozenset({Hello, Batch, PeerDisconnected, type(None)})
"""Inputs that can require a reaction, so that monitors must run even if the replica emitted no effect."""


@dataclass(slots=True)
class ValidatorModel:
    """One validator's knowledge since its last start. Times are in its own monotonic milliseconds."""

    view: View = 1
    """The highest view that the validator may have reached."""
    finalized_view: View = 0
    entered_ms: int = 0
    is_entered_by_certificate: bool = False
    """Whether a certificate, rather than a restart, moved the validator into its view."""
    certain_view: View = 1
    """The view that the validator has certainly reached."""
    certain_entered_ms: int = 0
    """The latest time at which it can have entered `certain_view`."""
    certain_finalized_view: View = 0
    view_before: View = 1
    """The value of `certain_view` before the current event."""
    finalized_before: View = 0
    """The value of `certain_finalized_view` before the current event."""
    forged: set[View] = field(default_factory=set)
    """Views for which it received an invalid certificate."""
    bad_signatures: dict[View, str] = field(default_factory=dict)
    """Views with a wrongly signed vote, mapped to "G4" if another validator signed it and to "C1" otherwise."""
    certificates: dict[tuple[VoteKind, View], Digest] = field(default_factory=dict)
    """The certificates that it may hold."""
    certain: set[tuple[VoteKind, View]] = field(default_factory=set)
    """The certificates that it certainly holds.

    Byzantine votes do not count, because an invalid vote can mask a valid one.
    """
    fresh: set[tuple[VoteKind, View]] = field(default_factory=set)
    """Certificates learned during the current event."""
    assembled: list[View] = field(default_factory=list)
    """Views whose nullification it assembled from votes during the current event (F6)."""
    stored_batches: list[Batch] = field(default_factory=list)
    """Batches that it persists during the current event."""
    votes: dict[tuple[VoteKind, View, Digest], set[int]] = field(default_factory=lambda: defaultdict(set))
    sync_request: tuple[int, int] = NO_REQUEST
    """The peer and the deadline of the outstanding sync request (R2)."""
    is_installing: bool = False
    """Whether it is installing a snapshot, during which it queues incoming messages (R2)."""
    uncertain_votes: dict[tuple[VoteKind, View, Digest], set[int]] = field(default_factory=dict)
    """Votes that it may have dropped, because they preceded a snapshot install or were too far ahead (R2, C1)."""
    signed: set[tuple[RecordKind, View]] = field(default_factory=set)
    """Its own votes and proposals, including those in `logged`."""
    logged: frozenset[tuple[RecordKind, View]] = frozenset()
    """Its own votes and proposals that were in the vote log at startup."""
    installed_view: View = 0
    """The view of the snapshot that it started from, for which it needs no finalization."""
    proposals: dict[View, tuple[Proposal, int]] = field(default_factory=dict)
    """Each view's first proposal and its arrival time. The time is 0 if the view may already have been final."""
    proposed_blocks: set[tuple[View, Digest]] = field(default_factory=set)
    """Every block that it received from the leader of the block's view (V2)."""
    peer_views: dict[int, View] = field(default_factory=dict)
    """The highest view that each peer has shown in a vote or proposal."""
    views_entered: int = 0
    last_active: dict[int, int] = field(default_factory=dict)
    """Per peer: the value of `views_entered` when its last valid vote arrived (T5)."""
    last_active_at_entry: dict[int, int] = field(default_factory=dict)
    """A copy of `last_active` from the start of the view, when the leader's inactivity is evaluated (T5)."""
    haves: dict[int, dict[int, Position]] = field(default_factory=lambda: defaultdict(dict))
    """Per lane and validator: the highest position that the validator is known to hold (P4)."""
    reported: dict[int, tuple[Position, Position]] = field(default_factory=dict)
    """Per peer: the (delivered, held) positions that it reported for this validator's lane."""

    def holds(self, kind: VoteKind, view: View, digest: Digest | None = None) -> bool:
        """Return whether the validator may hold the certificate."""
        held = self.certificates.get((kind, view))
        return held is not None and (digest is None or held == digest)

    def record_have(self, holder: int, lane: int, position: Position) -> None:
        """Record that `holder` has the lane up to `position`."""
        self.haves[lane][holder] = max(position, self.haves[lane].get(holder, 0))

    def may_accept(self, view: View) -> bool:
        """Return whether the validator may accept a vote or proposal for `view` (C1, C4)."""
        return self.certain_finalized_view < view <= self.view + voting.MAX_FUTURE_VIEWS

    def is_certainly_near(self, view: View) -> bool:
        """Return whether `view` is certainly not too far ahead to be accepted (C1)."""
        return view <= self.certain_view + voting.MAX_FUTURE_VIEWS

    def held_before(self, kind: VoteKind, view: View) -> bool:
        """Return whether the validator certainly held the certificate before the current event."""
        return (kind, view) in self.certain and (kind, view) not in self.fresh


class DecisionMonitor:
    """Base class for checks on an honest validator's decisions. Subclasses override the hooks that they need."""

    def on_vote(self, node: SimulatedNode, model: ValidatorModel, vote: Vote) -> None:
        """Called when the validator casts or resends a vote."""

    def on_proposal(self, node: SimulatedNode, model: ValidatorModel, proposal: Proposal) -> None:
        """Called when the validator makes a new proposal."""

    def on_hello(self, node: SimulatedNode, model: ValidatorModel, peer: int, hello: Hello) -> None:
        """Called when the validator sends the handshake message to `peer`."""

    def on_certificate(
        self, node: SimulatedNode, model: ValidatorModel, peer: int | None, certificate: Certificate
    ) -> None:
        """Called when the validator sends a certificate. `peer` is None for a broadcast."""

    def on_push(self, node: SimulatedNode, model: ValidatorModel, peer: int, batch: Batch) -> None:
        """Called when the validator pushes a batch to `peer`."""

    def on_fetch(self, node: SimulatedNode, model: ValidatorModel, peer: int, request: GetBatches) -> None:
        """Called when the validator requests batches from `peer`."""

    def on_decided(
        self, node: SimulatedNode, model: ValidatorModel, event: Event | None, effects: tuple[Effect, ...]
    ) -> None:
        """Called after the other hooks with all effects of a relevant event. `event` is None at startup."""


class ModelTracker(Observer):
    """Maintains one `ValidatorModel` per validator and calls the monitors for the honest ones."""

    def __init__(self, history: EpochHistory, validators: int) -> None:
        self._history = history
        self.models = [ValidatorModel() for _ in range(validators)]
        self._vote: list[Callable[..., None]] = []
        self._proposal: list[Callable[..., None]] = []
        self._hello: list[Callable[..., None]] = []
        self._certificate: list[Callable[..., None]] = []
        self._push: list[Callable[..., None]] = []
        self._fetch: list[Callable[..., None]] = []
        self._decided: list[Callable[..., None]] = []
        self._hooks: dict[type, Iterable[Callable[..., None]]] = {
            Hello: self._hello,
            Certificate: self._certificate,
            Batch: self._push,
            GetBatches: self._fetch,
        }
        self._message_handlers: dict[type, Callable[..., None]] = {
            Vote: self._learn_vote,
            Certificate: self._learn_certificate,
            Proposal: self._learn_proposal,
            ForwardedProposal: self._learn_forwarded_proposal,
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

    def add_monitor(self, monitor: DecisionMonitor) -> None:
        """Register the hooks that `monitor` overrides."""
        for name in ("vote", "proposal", "hello", "certificate", "push", "fetch", "decided"):
            if getattr(type(monitor), f"on_{name}") is not getattr(DecisionMonitor, f"on_{name}"):
                getattr(self, f"_{name}").append(getattr(monitor, f"on_{name}"))

    def on_boot(self, node: SimulatedNode) -> None:
        """Rebuild the model from the validator's disk (R1)."""
        model = self.models[node.index] = ValidatorModel()
        durable = node.store.durable
        epoch = self._history.number
        if durable.snapshot is not None and durable.snapshot.header.epoch == epoch:
            model.installed_view = durable.snapshot.header.view
        certified = (block.finalization for block in durable.blocks.values() if block.finalization is not None)
        final = [certificate.view for certificate in certified if certificate.epoch == epoch]
        if durable.epoch == epoch and durable.marked_view:
            final.append(durable.marked_view)
        # The replica may resume from a stored finalization that is older than its snapshot.
        model.certain_finalized_view = max(final, default=model.installed_view)
        model.finalized_view = max(model.certain_finalized_view, model.installed_view)
        records = [r for r in durable.votes if r.epoch == epoch == durable.epoch and is_view_record(r)]
        model.signed = {(record.kind, record.number) for record in records}
        model.logged = frozenset(model.signed)
        highest = max((record.number for record in records), default=0)
        model.view, model.certain_view = (
            max(view + 1, highest) for view in (model.finalized_view, model.certain_finalized_view)
        )
        model.entered_ms = model.certain_entered_ms = node.get_instant().mono_ms
        model.view_before = model.certain_view
        model.finalized_before = model.certain_finalized_view
        for batch in durable.batches.values():
            if batch.header.epoch == epoch:
                model.record_have(node.index, batch.header.lane, batch.header.position)
        if durable.epoch == epoch:
            for certificate in durable.certificates.values():
                self._add_certificate(node, model, certificate.kind, certificate.view, certificate.digest)
        for record in sorted(records, key=lambda record: (record.number, record.kind)):
            if record.kind is not RecordKind.PROPOSAL and record.number > model.finalized_view:
                self._add_vote(node, model, node.index, VoteKind(record.kind), record.number, record.digest)
        model.is_entered_by_certificate = False

    def on_installed(self, node: SimulatedNode, header: BlockHeader, commitment: Commitment) -> None:
        """Treat the block of an installed snapshot as final (R2)."""
        model = self.models[node.index]
        model.installed_view = header.view
        model.finalized_view = max(model.finalized_view, header.view)
        model.view = max(model.view, header.view + 1)

    def _reset_for_snapshot(self, node: SimulatedNode, model: ValidatorModel) -> None:
        """Discard the knowledge that may not survive a snapshot install (R2).

        Certificates survive, because peers may need them to make progress (F4).
        """
        model.is_entered_by_certificate = False
        model.sync_request = NO_REQUEST
        model.uncertain_votes = {key: voters - {node.index} for key, voters in model.votes.items()}
        model.proposals.clear()
        model.peer_views.clear()
        model.last_active.clear()
        model.last_active_at_entry.clear()
        model.views_entered = 0

    def on_handled(self, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        """Update the model from the event, then check the validator's reaction."""
        model = self.models[node.index]
        if event is not None:  # A start processes the logged certificates as if they had just arrived (R1, V12).
            model.view_before = model.certain_view
            model.finalized_before = model.certain_finalized_view
            model.fresh.clear()
        if model.assembled:
            model.assembled = []
        if model.stored_batches:
            model.stored_batches = []
        received: PeerMessage | Event | None = event
        if isinstance(event, MessageReceived):
            received = event.message
            handler = self._message_handlers.get(type(received))
            if handler is not None:
                handler(node, model, event.peer, received)
            if isinstance(received, Proposal) and any(isinstance(effect, BanPeer) for effect in effects):
                self._forget_invalid(model, received)
        elif isinstance(event, PeerDisconnected):
            model.reported.pop(event.peer, None)
            if model.sync_request[0] == event.peer:
                model.sync_request = NO_REQUEST
        elif isinstance(event, SnapshotInstalled):
            self._reset_for_snapshot(node, model)
            model.is_installing = False
            model.view_before = model.finalized_before = 0  # The queued messages are all handled within this event.
            model.certain_entered_ms = (
                node.get_instant().mono_ms
            )  # View timers start again, as they do after a restart.
        is_relevant = (
            type(received) in _RELEVANT_INPUTS
            or bool(model.assembled)
            or (type(received) is Vote and is_stale(received, model))
        )
        if effects or is_relevant:
            self._on_effects(node, model, event, effects, is_relevant)

    def _on_effects(
        self,
        node: SimulatedNode,
        model: ValidatorModel,
        event: Event | None,
        effects: tuple[Effect, ...],
        is_relevant: bool,
    ) -> None:
        """Run the monitors on each effect and then on the event as a whole."""
        is_observer = node.replica is None or node.replica.observer_reason is not None
        is_checked = node.index not in self._history.faulty and not is_observer
        for effect in effects:
            handler = self._effect_handlers.get(type(effect))
            if handler is not None:
                is_relevant |= handler(node, model, effect, is_checked)
        if is_checked and is_relevant:
            for hook in self._decided:
                hook(node, model, event, effects)

    def _on_send(self, node: SimulatedNode, model: ValidatorModel, effect: Send, is_checked: bool) -> bool:
        if isinstance(effect.message, SyncRequest):
            model.sync_request = (effect.peer, node.get_instant().mono_ms + SYNC_TIMEOUT_MS)
        return self._on_outgoing(node, model, effect.peer, effect.message, is_checked)

    def _on_broadcast(self, node: SimulatedNode, model: ValidatorModel, effect: Broadcast, is_checked: bool) -> bool:
        return self._on_outgoing(node, model, None, effect.message, is_checked)

    def _on_persist_batch(
        self, node: SimulatedNode, model: ValidatorModel, effect: PersistBatch, is_checked: bool
    ) -> bool:
        model.stored_batches.append(effect.batch)
        model.record_have(node.index, effect.batch.header.lane, effect.batch.header.position)
        return True

    def _on_install_snapshot(
        self, node: SimulatedNode, model: ValidatorModel, effect: InstallSnapshot, is_checked: bool
    ) -> bool:
        self._reset_for_snapshot(node, model)
        model.is_installing = True
        return False

    def _on_outgoing(
        self, node: SimulatedNode, model: ValidatorModel, peer: int | None, message: PeerMessage, is_checked: bool
    ) -> bool:
        """Check and record an outgoing message. Return whether it is a vote or a proposal."""
        if isinstance(message, (Vote, Proposal)):
            if not is_checked:
                self._check_observer(node)
            if isinstance(message, Proposal) and peer is not None and self._is_repeated(model, message):
                return True
            if isinstance(message, Vote):
                self._on_own_vote(node, model, message, is_checked)
            else:
                self._call_hooks(self._proposal if is_checked else (), node, model, message)
                model.signed.add((RecordKind.PROPOSAL, message.header.view))
                self._record_proposal(node, model, message)
            return True
        if is_checked:
            hooks = self._hooks.get(type(message))
            if hooks is not None and (peer is not None or isinstance(message, Certificate)):
                self._call_hooks(hooks, node, model, peer, message)
        return False

    def _is_repeated(self, model: ValidatorModel, proposal: Proposal) -> bool:
        """Return whether the leader is resending its proposal, as it does for a newly connected peer (F5)."""
        view = proposal.header.view
        has_proposed = (RecordKind.PROPOSAL, view) in model.signed
        return has_proposed and model.proposals.get(view, (None, 0))[0] == proposal

    def _on_own_vote(self, node: SimulatedNode, model: ValidatorModel, vote: Vote, is_checked: bool) -> None:
        self._call_hooks(self._vote if is_checked else (), node, model, vote)
        model.signed.add((RecordKind(vote.kind), vote.view))
        self._add_vote(node, model, node.index, vote.kind, vote.view, vote.digest)

    def _check_observer(self, node: SimulatedNode) -> None:
        if node.replica is not None and node.replica.observer_reason is not None:
            self._history.report("D1", 0, node.index, f"signed while in observer mode: {node.replica.observer_reason}")

    @staticmethod
    def _call_hooks(hooks: Iterable[Callable[..., None]], *arguments: object) -> None:
        for hook in hooks:
            hook(*arguments)

    def _learn_vote(self, node: SimulatedNode, model: ValidatorModel, peer: int, vote: Vote) -> None:
        reached = vote.view + (vote.kind is VoteKind.FINALIZE)
        model.peer_views[peer] = max(reached, model.peer_views.get(peer, 0))
        if vote.entry_certificate is not None and vote.entry_certificate.view + 1 > model.certain_view:
            self._learn_certificate(
                node,
                model,
                peer,
                vote.entry_certificate,
                is_certainly_read=vote.entry_certificate.view + 1 > model.view,
            )
        is_signed = self._history.is_signed(peer, vote)
        if is_signed:
            model.last_active[peer] = model.views_entered
        if not model.may_accept(vote.view):
            return
        if is_signed:
            if not model.is_certainly_near(vote.view):
                model.uncertain_votes.setdefault((vote.kind, vote.view, vote.digest), set()).add(peer)
            self._add_vote(node, model, peer, vote.kind, vote.view, vote.digest)
        else:
            is_relayed = self._history.is_signed_by_any(vote)
            model.bad_signatures[vote.view] = "G4" if is_relayed else "C1"

    def _learn_certificate(
        self,
        node: SimulatedNode,
        model: ValidatorModel,
        peer: int,
        certificate: Certificate,
        is_certainly_read: bool = True,
    ) -> None:
        is_known = (certificate.kind, certificate.view) in model.certain
        if is_known or certificate.view < model.certain_finalized_view:
            return
        if self._history.is_valid_certificate(certificate):
            # An invalid part of a Byzantine peer's message can make the replica discard the valid parts.
            is_certain = is_certainly_read and peer not in self._history.faulty and not model.is_installing
            self._add_certificate(node, model, certificate.kind, certificate.view, certificate.digest, is_certain)
        else:
            model.forged.add(certificate.view)

    def _learn_proposal(self, node: SimulatedNode, model: ValidatorModel, peer: int, proposal: Proposal) -> None:
        model.peer_views[peer] = max(proposal.header.view, model.peer_views.get(peer, 0))
        is_leader = peer == self._history.node_committee.get_leader(proposal.header.view)
        is_authentic = is_leader and self._is_valid(peer, proposal)
        if is_authentic:
            model.proposed_blocks.add((proposal.header.view, proposal.header.digest))
        if not model.may_accept(proposal.header.view):
            return
        is_near = model.is_certainly_near(proposal.header.view)
        for certificate in proposal.justification:
            self._learn_certificate(node, model, peer, certificate, is_certainly_read=is_near)
        if is_near and is_authentic:
            self._record_proposal(node, model, proposal)

    def _learn_forwarded_proposal(
        self, node: SimulatedNode, model: ValidatorModel, peer: int, forwarded: ForwardedProposal
    ) -> None:
        view = forwarded.header.view
        proposal = Proposal(forwarded.header, (), forwarded.signature)
        if self._history.node_committee.get_leader(view) == node.index or not self._is_valid(peer, proposal):
            return
        model.proposed_blocks.add((view, proposal.header.digest))
        if model.may_accept(view) and model.is_certainly_near(view):
            self._record_proposal(node, model, proposal)

    def _forget_invalid(self, model: ValidatorModel, refused: Proposal) -> None:
        """Remove a refused proposal from the model if its justification is forged.

        A proposal that was refused for a forged certificate is not its view's first valid one (V2).
        """
        first = model.proposals.get(refused.header.view)
        if first and first[0] is refused and not all(map(self._history.is_valid_certificate, refused.justification)):
            del model.proposals[refused.header.view]

    def _is_valid(self, peer: int, proposal: Proposal) -> bool:
        """Return whether the proposal is well-formed and signed by its leader. Honest senders are trusted (V2)."""
        if peer not in self._history.faulty:
            return True
        header = proposal.header
        message = compute_signing_bytes(
            self._history.genesis.hash, header.epoch, SignatureKind.PROPOSAL, header.view, header.digest
        )
        leader = self._history.node_committee.get_leader(header.view)
        return len(header.cut) == len(self.models) and self._history.verify(leader, message, proposal.signature)

    def _record_proposal(self, node: SimulatedNode, model: ValidatorModel, proposal: Proposal) -> None:
        view = proposal.header.view
        now_ms = node.get_instant().mono_ms
        model.proposed_blocks.add((view, proposal.header.digest))
        if view > model.certain_finalized_view:
            model.proposals.setdefault(view, (proposal, now_ms if view > model.finalized_view else 0))

    def _learn_hello(self, node: SimulatedNode, model: ValidatorModel, peer: int, hello: Hello) -> None:
        for certificate in hello.certificates:
            self._learn_certificate(node, model, peer, certificate)
        for vote in hello.votes:
            self._learn_vote(node, model, peer, vote)
        model.reported.setdefault(peer, (0, 0))
        self._learn_have(node, model, peer, hello.have)

    def _learn_have(self, node: SimulatedNode, model: ValidatorModel, peer: int, have: Have) -> None:
        """Record the peer's lane positions. They affect pushing only after the peer's hello (L2b)."""
        if len(have.delivered) != len(self.models):
            return
        held = 0
        for entry in have.entries:
            model.record_have(peer, entry.lane, entry.position)
            if entry.lane == node.index:
                held = max(held, entry.position)
        before = model.reported.get(peer)
        if before is not None:
            model.reported[peer] = (max(before[0], have.delivered[node.index]), max(before[1], held))

    def _learn_blocks(self, node: SimulatedNode, model: ValidatorModel, peer: int, response: SyncResponse) -> None:
        """Learn the finalizations in a sync response. Only a timely, requested response is certain to be read (R2)."""
        sync_peer, until_ms = model.sync_request
        is_certainly_read = peer == sync_peer and node.get_instant().mono_ms < until_ms
        if peer == sync_peer:
            model.sync_request = NO_REQUEST
        for block in response.blocks:
            if block.finalization is not None:
                self._learn_certificate(node, model, peer, block.finalization, is_certainly_read)

    def _add_vote(
        self, node: SimulatedNode, model: ValidatorModel, signer: int, kind: VoteKind, view: View, digest: Digest
    ) -> None:
        if (kind, view) in model.certain:
            return
        voters = model.votes[kind, view, digest]
        voters.add(signer)
        if self._history.is_quorum(voters):
            if model.uncertain_votes:
                uncertain = model.uncertain_votes.get((kind, view, digest), set())
            else:
                uncertain = set()
            certain_voters = voters - self._history.faulty - uncertain
            is_certain = not model.is_installing and self._history.is_quorum(certain_voters)
            # If the validator may hold a later finalization, it need not count these votes (C4).
            is_open = view > model.finalized_view and (kind, view) not in model.certificates
            if kind is VoteKind.NULLIFY and is_certain and is_open:
                model.assembled.append(view)
            self._add_certificate(node, model, kind, view, digest, is_certain)

    def _add_certificate(
        self,
        node: SimulatedNode,
        model: ValidatorModel,
        kind: VoteKind,
        view: View,
        digest: Digest,
        is_certain: bool = True,
    ) -> None:
        """Record a certificate, and advance the view and the finalized view accordingly (C3, C4)."""
        model.certificates[kind, view] = digest
        model.fresh.add((kind, view))
        if is_certain:
            model.certain.add((kind, view))
            if view >= model.certain_view:
                model.certain_view = view + 1
                model.certain_entered_ms = node.get_instant().mono_ms
            if kind is VoteKind.FINALIZE:
                model.certain_finalized_view = max(model.certain_finalized_view, view)
        if kind is VoteKind.FINALIZE:
            model.finalized_view = max(model.finalized_view, view)
        if view >= model.view:
            model.view = view + 1
            model.views_entered += 1
            model.last_active_at_entry = dict(model.last_active)
            model.entered_ms = node.get_instant().mono_ms
            model.is_entered_by_certificate = True


def is_stale(vote: Vote, model: ValidatorModel) -> bool:
    """Return whether a received vote shows that its sender is lagging and needs a certificate (F4)."""
    return voting.is_stale(vote.kind, vote.view, vote.is_resend, model.view_before)


def is_view_record(record: VoteRecord) -> bool:
    """Return whether the record's number is a view, rather than a lane position or a height."""
    return record.kind in (RecordKind.PROPOSAL, RecordKind.NOTARIZE, RecordKind.NULLIFY, RecordKind.FINALIZE)
