"""Check that validators forward the certificates that their peers need to make progress (F1, F3-F6).

A validator's entry certificate is the certificate of the previous view that moved it into its current view. A hello is
the first message on a new connection.

Each hook receives a `ValidatorModel`, the validator's knowledge as reconstructed from the messages that it received.
Its `certain` fields leave out messages that the validator may have dropped.

A nullify vote is a vote to skip a view, and a quorum of them is a nullification.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Effect
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.protocol.host.peer_messages import MAX_HELLO_CERTIFICATES, MAX_HELLO_VOTES, Hello
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import View
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.validator.knowledge import DecisionMonitor, ValidatorModel, is_stale
from sequencer_spec.consensus.timeouts import PROPOSAL_TIMEOUTS, RETRY_TIMEOUTS

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode


class ForwardingMonitor(DecisionMonitor):
    """Checks that certificates are sent to the next leader, to lagging peers and to newly connected peers."""

    def __init__(self, history: EpochHistory, validators: int) -> None:
        self._history = history
        self._parameters = history.genesis.parameters
        self._sent_ms: list[dict[tuple[int, View], int]] = [{} for _ in range(validators)]
        """Per validator: when it last sent a certificate, keyed by (peer, view)."""

    def on_vote(self, node: SimulatedNode, model: ValidatorModel, vote: Vote) -> None:
        """Check that a nullify vote carries the entry certificate (F3)."""
        if vote.kind is not VoteKind.NULLIFY or vote.view != model.view or not model.is_entered_by_certificate:
            return
        if vote.entry_certificate is None or vote.entry_certificate.view != vote.view - 1:
            self._history.report("F3", vote.view, node.index, "nullify vote lacks the entry certificate")

    def _check_entry_forwarded(self, node: SimulatedNode, model: ValidatorModel, effects: tuple[Effect, ...]) -> None:
        """Check that a validator sent its entry certificate to a possibly lagging leader before timing out (F1)."""
        view = model.view
        has_nullified = (RecordKind.NULLIFY, view) in model.signed and any(
            _is_new_nullify(effect, view) for effect in effects
        )
        if not has_nullified or not model.is_entered_by_certificate:
            return
        # Use the latest possible entry time, because a view with an inactive leader is nullified at once (T5).
        if model.certain_view == view:
            waited_ms = node.get_instant().mono_ms - model.certain_entered_ms
        else:
            waited_ms = 0
        if waited_ms < PROPOSAL_TIMEOUTS * self._parameters.view_timeout_base_ms:
            return
        leader = self._history.node_committee.get_leader(view)
        is_informed = leader == node.index or model.peer_views.get(leader, 0) >= view or view in model.proposals
        if not is_informed and (leader, view - 1) not in self._sent_ms[node.index]:
            self._history.report("F1", view, node.index, f"did not forward its entry certificate to leader {leader}")

    def on_certificate(
        self, node: SimulatedNode, model: ValidatorModel, peer: int | None, certificate: Certificate
    ) -> None:
        if peer is not None:
            self._sent_ms[node.index][peer, certificate.view] = node.get_instant().mono_ms

    def on_hello(self, node: SimulatedNode, model: ValidatorModel, peer: int, hello: Hello) -> None:
        """Check that a hello carries the latest finalization and the later certificates and own votes (F5)."""
        report = self._history.report
        view = hello.finalized_view
        included = {(certificate.kind, certificate.view) for certificate in hello.certificates}
        if view != model.installed_view and (VoteKind.FINALIZE, view) not in included:
            report("F5", view, node.index, "hello lacks the latest finalization")
        held = [key for key in model.certain if key[1] > view and key[0] is not VoteKind.FINALIZE]
        missing = [key for key in held if key not in included]
        if missing and len(included) < MAX_HELLO_CERTIFICATES:
            report("F5", missing[0][1], node.index, f"hello lacks a {missing[0][0].name.lower()} certificate")
        included_votes = {(RecordKind(vote.kind), vote.view) for vote in hello.votes}
        own = {key for key in model.signed if key[1] > view and key[0] is not RecordKind.PROPOSAL}
        if own - included_votes and len(included_votes) < MAX_HELLO_VOTES and self._is_voting(node, hello):
            kind, number = min(own - included_votes)
            report("F5", number, node.index, f"hello lacks a logged {kind.name.lower()} vote")

    def _is_voting(self, node: SimulatedNode, hello: Hello) -> bool:
        """Return whether the node still votes.

        An observer does not, nor does a node whose closing block is final or whose epoch is over (E4, E6).
        """
        finalized = self._history.headers.get(hello.finalized_digest)
        is_over = hello.newest_epoch > hello.epoch or (
            finalized is not None and (finalized.is_closing or finalized.is_suffix)
        )
        return not is_over and node.replica is not None and node.replica.observer_reason is None

    def on_decided(
        self, node: SimulatedNode, model: ValidatorModel, event: Event | None, effects: tuple[Effect, ...]
    ) -> None:
        """Check that stale votes get a response (F4) and that newly assembled nullifications are broadcast (F6)."""
        if event is None:
            self._sent_ms[node.index] = {}
            return
        if effects:
            self._check_entry_forwarded(node, model, effects)
        for view in model.assembled:
            if not any(_broadcasts_certificate(effect, VoteKind.NULLIFY, view) for effect in effects):
                self._history.report("F6", view, node.index, "assembled a nullification but did not broadcast it")
        if isinstance(event, MessageReceived) and isinstance(event.message, Vote) and is_stale(event.message, model):
            self._check_response(node, model, event.peer, event.message)

    def _check_response(self, node: SimulatedNode, model: ValidatorModel, peer: int, vote: Vote) -> None:
        view = vote.view
        if peer in self._history.faulty or model.is_installing:
            return  # Faulty peers are owed no response, and messages are queued during a snapshot install (R2).
        if view <= model.finalized_before:
            keys = [(VoteKind.FINALIZE, model.finalized_before)]
        else:
            keys = [key for key in ((VoteKind.NOTARIZE, view), (VoteKind.NULLIFY, view)) if model.held_before(*key)][:1]
        if not keys or not model.held_before(*keys[0]):
            return
        now_ms = node.get_instant().mono_ms
        retry_ms = RETRY_TIMEOUTS * self._parameters.view_timeout_base_ms
        sent = self._sent_ms[node.index].items()
        if not any(p == peer and w >= view and now_ms - sent_ms < retry_ms for (p, w), sent_ms in sent):
            self._history.report("F4", view, node.index, f"did not send a certificate to lagging validator {peer}")


def _broadcasts_certificate(effect: Effect, kind: VoteKind, view: View) -> bool:
    if not isinstance(effect, Broadcast) or not isinstance(effect.message, Certificate):
        return False
    return effect.message.kind is kind and effect.message.view == view


def _is_new_nullify(effect: Effect, view: View) -> bool:
    if not isinstance(effect, Broadcast) or not isinstance(effect.message, Vote):
        return False
    return effect.message.kind is VoteKind.NULLIFY and effect.message.view == view and not effect.message.is_resend
