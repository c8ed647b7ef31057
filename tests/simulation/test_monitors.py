"""Monitors distinguish between messages that a validator certainly accepted and messages that it may have dropped.

Every test scripts the inputs and outputs of validator 0. Validator 3 is Byzantine.
"""

from __future__ import annotations

from typing import cast

import pytest
from msgspec.structs import replace

from sequencer.protocol.chain.block import FinalizedBlock, Proposal
from sequencer.protocol.chain.snapshot import SnapshotManifest
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.effects import BanPeer, Broadcast, Effect, InstallSnapshot, Send
from sequencer.protocol.host.events import Event, MessageReceived, PeerDisconnected, SnapshotInstalled, TimerFired
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS, Have, Hello, PeerMessage, SyncRequest, SyncResponse
from sequencer.protocol.host.recovery import EMPTY_RECOVERY
from sequencer.protocol.primitives import Digest, View
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes, encode_signers
from sequencer.testing.simulation.checkers.validator.decisions import VoteMonitor
from sequencer.testing.simulation.checkers.validator.forwarding import ForwardingMonitor
from sequencer.testing.simulation.checkers.validator.knowledge import SYNC_TIMEOUT_MS, ModelTracker
from sequencer.testing.simulation.checkers.validator.lanes import LaneMonitor
from sequencer.testing.simulation.checkers.validator.timing import TimeoutMonitor
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import HEAL_US
from sequencer_spec.consensus.voting import MAX_FUTURE_VIEWS
from tests.support.core.checkers import CheckerHarness, make_batch

A = bytes([1]) * 32
BYZANTINE = 3
FINAL_VIEW = 9
"""The view that `receive_finalization` proves final."""


def make_harness(monitor_votes: bool = False) -> CheckerHarness:
    """Return a harness with a `VoteMonitor` if `monitor_votes` is true, and a `ForwardingMonitor` otherwise."""
    harness = CheckerHarness()
    harness.history.faulty.add(BYZANTINE)
    tracker = ModelTracker(harness.epoch, 4)
    tracker.add_monitor(VoteMonitor(harness.epoch) if monitor_votes else ForwardingMonitor(harness.epoch, 4))
    harness.observers.add(tracker)
    harness.nodes[0].boot()
    return harness


def observe_vote(harness: CheckerHarness, peer: int, kind: VoteKind, view: int, digest: Digest = ZERO_DIGEST) -> None:
    """Have validator 0 receive a vote from `peer` without reacting, or cast the vote itself if `peer` is 0."""
    vote = Vote(kind, 0, view, digest, bytes(64))
    event, effects = (TimerFired(), (Broadcast(vote),)) if peer == 0 else (MessageReceived(peer, vote), ())
    harness.observers.on_handled(harness.nodes[0], event, effects)


def receive(harness: CheckerHarness, peer: int, message: PeerMessage, *votes: Vote) -> None:
    """Have validator 0 receive a message and broadcast `votes` in response."""
    effects = tuple(Broadcast(vote) for vote in votes)
    harness.observers.on_handled(harness.nodes[0], MessageReceived(peer, message), effects)


def certify(harness: CheckerHarness, kind: VoteKind, view: View, digest: Digest = ZERO_DIGEST) -> Certificate:
    """Return a certificate that validators 0, 1 and 2 signed."""
    message = compute_signing_bytes(harness.genesis.network_id, 0, SignatureKind(kind), view, digest)
    signatures = []
    for node in harness.nodes[:3]:
        assert node.config.keys[0].signer is not None
        signatures.append(node.config.keys[0].signer.sign(message))
    return Certificate(kind, 0, view, digest, encode_signers((0, 1, 2)), tuple(signatures))


def make_finalize(view: View) -> Vote:
    """Return validator 0's vote to finalize block A in `view`."""
    return Vote(VoteKind.FINALIZE, 0, view, A, bytes(64))


def make_proposal(harness: CheckerHarness, view: View, *justification: Certificate) -> Proposal:
    """Return an unsigned proposal. The model does not verify the signatures of honest leaders."""
    return Proposal(harness.make_child(harness.genesis.header, view), justification, bytes(64))


def receive_finalization(harness: CheckerHarness, peer: int = BYZANTINE) -> None:
    """Deliver a sync response with a valid finalization. The validator may discard it if `peer` is Byzantine."""
    header = harness.make_child(harness.genesis.header, FINAL_VIEW)
    block = FinalizedBlock(header, certify(harness, VoteKind.FINALIZE, FINAL_VIEW, header.digest), ())
    receive(harness, peer, SyncResponse((block,), None))


def send_request(harness: CheckerHarness, peer: int) -> None:
    """Have validator 0 send a sync request to `peer`."""
    harness.observers.on_handled(harness.nodes[0], TimerFired(), (Send(peer, SyncRequest(1, MAX_SYNC_BLOCKS)),))


def nullify(harness: CheckerHarness, view: int) -> None:
    """Have validator 0 nullify a view that it entered through a notarization."""
    entry = Certificate(VoteKind.NOTARIZE, 0, view - 1, A, encode_signers(()), ())
    vote = Vote(VoteKind.NULLIFY, 0, view, ZERO_DIGEST, bytes(64), entry_certificate=entry)
    harness.observers.on_handled(harness.nodes[0], TimerFired(), (Broadcast(vote),))


def wait(harness: CheckerHarness) -> None:
    """Advance time beyond any view timeout."""
    harness.scheduler.run_until(60_000_000)


def find_view_led_by_peer(harness: CheckerHarness) -> int:
    """Return the first view above 1 that validator 0 does not lead."""
    return next(view for view in range(2, 9) if harness.genesis.committee.get_leader(view) != 0)


def is_led_by_honest_peer(harness: CheckerHarness, view: View) -> bool:
    """Return whether the view's leader is honest and is not validator 0."""
    return harness.genesis.committee.get_leader(view) not in (0, BYZANTINE)


def test_F1_timeout_without_forwarding_to_the_leader_is_reported() -> None:
    harness = make_harness()
    view = find_view_led_by_peer(harness)
    for peer in (0, 1, 2):
        observe_vote(harness, peer, VoteKind.NOTARIZE, view - 1, A)
    wait(harness)
    nullify(harness, view)
    assert harness.rules == ["F1"]


def test_F1_T5_forwarding_is_not_required_if_the_view_may_just_have_started() -> None:
    """A validator that did not count the Byzantine vote enters the view late and may nullify it immediately."""
    harness = make_harness()
    view = find_view_led_by_peer(harness)
    for peer in (0, 1, BYZANTINE):
        observe_vote(harness, peer, VoteKind.NOTARIZE, view - 1, A)
    wait(harness)
    observe_vote(harness, 2, VoteKind.NOTARIZE, view - 1, A)
    nullify(harness, view)
    assert harness.rules == []


def test_F6_assembled_nullification_that_is_not_broadcast_is_reported() -> None:
    harness = make_harness()
    for peer in (0, 1, 2):
        observe_vote(harness, peer, VoteKind.NULLIFY, 1)
    assert harness.rules == ["F6"]


def test_F6_C4_nullification_below_a_possibly_finalized_view_need_not_be_broadcast() -> None:
    harness = make_harness()
    for peer in (0, 1):
        observe_vote(harness, peer, VoteKind.NULLIFY, 1)
    for peer in (0, 1, BYZANTINE):
        observe_vote(harness, peer, VoteKind.FINALIZE, 2, A)
    observe_vote(harness, 2, VoteKind.NULLIFY, 1)
    assert harness.rules == []


@pytest.mark.parametrize(("is_installing", "rules"), [(False, ["F4"]), (True, [])])
def test_F4_R2_stale_vote_requires_a_response_except_during_snapshot_install(
    is_installing: bool, rules: list[str]
) -> None:
    harness = make_harness()
    receive(harness, 1, certify(harness, VoteKind.NULLIFY, 1))
    if is_installing:
        manifest = cast(SnapshotManifest, None)  # The monitors do not read the manifest.
        harness.observers.on_handled(harness.nodes[0], TimerFired(), (InstallSnapshot(manifest, b""),))
    observe_vote(harness, 2, VoteKind.NULLIFY, 1)
    assert harness.rules == rules


@pytest.mark.parametrize(("installs_snapshot", "rules"), [(False, ["T2"]), (True, [])])
def test_T2_R2_overlong_view_is_reported_unless_a_snapshot_restarted_the_timer(
    installs_snapshot: bool, rules: list[str]
) -> None:
    harness = make_harness()
    tracker = ModelTracker(harness.epoch, 4)
    tracker.add_monitor(TimeoutMonitor(harness.epoch, 4))
    harness.observers.add(tracker)
    view = find_view_led_by_peer(harness)
    long_us = 2_000 * harness.genesis.parameters.max_view_timeout_ms
    harness.scheduler.run_until(HEAL_US)
    receive(harness, 1, certify(harness, VoteKind.NULLIFY, view - 1))
    harness.scheduler.run_until(HEAL_US + long_us)
    if installs_snapshot:
        harness.observers.on_handled(harness.nodes[0], SnapshotInstalled(EMPTY_RECOVERY), ())
    harness.scheduler.run_until(HEAL_US + 2 * long_us)
    nullify(harness, view)
    assert [rule for rule in harness.rules if rule == "T2"] == rules


def test_V12_notarization_in_a_proposal_allows_finalize_below_uncertain_finality() -> None:
    harness = make_harness(monitor_votes=True)
    receive_finalization(harness)
    proposal = make_proposal(harness, 3, certify(harness, VoteKind.NOTARIZE, 2, A))
    receive(harness, harness.genesis.committee.get_leader(3), proposal, make_finalize(2))
    assert harness.rules == []


def test_V12_entry_certificate_allows_finalize_below_uncertain_finality() -> None:
    harness = make_harness(monitor_votes=True)
    receive_finalization(harness)
    entry = certify(harness, VoteKind.NOTARIZE, 2, A)
    receive(harness, 1, Vote(VoteKind.NULLIFY, 0, 3, ZERO_DIGEST, bytes(64), entry_certificate=entry), make_finalize(2))
    assert harness.rules == []


def test_V12_finalize_without_notarization_is_reported_despite_uncertain_finality() -> None:
    harness = make_harness(monitor_votes=True)
    receive_finalization(harness)
    proposal = make_proposal(harness, 3, certify(harness, VoteKind.NULLIFY, 2))
    receive(harness, harness.genesis.committee.get_leader(3), proposal, make_finalize(2))
    assert harness.rules == ["V12"]


def test_V12_delayed_finalize_is_reported_despite_uncertain_finality() -> None:
    harness = make_harness(monitor_votes=True)
    receive_finalization(harness)
    view = next(view for view in range(3, FINAL_VIEW) if is_led_by_honest_peer(harness, view))
    proposal = make_proposal(harness, view, certify(harness, VoteKind.NOTARIZE, view - 1, A))
    receive(harness, harness.genesis.committee.get_leader(view), proposal)
    observe_vote(harness, 0, VoteKind.FINALIZE, view - 1, A)
    assert harness.rules == ["V12", "V12"]  # It already held the notarization, and it has left the view.


def test_C1_proposal_that_is_possibly_too_far_ahead_may_be_dropped() -> None:
    harness = make_harness(monitor_votes=True)
    receive_finalization(harness)
    view = next(
        view for view in range(2 + MAX_FUTURE_VIEWS, 20 + MAX_FUTURE_VIEWS) if is_led_by_honest_peer(harness, view)
    )
    proposal = make_proposal(harness, view, certify(harness, VoteKind.NOTARIZE, view - 1, A))
    receive(harness, harness.genesis.committee.get_leader(view), proposal)
    observe_vote(harness, 0, VoteKind.NULLIFY, 1)
    assert harness.rules == []


def test_V1_vote_in_a_past_view_after_an_accepted_proposal_is_reported() -> None:
    harness = make_harness(monitor_votes=True)
    view = next(view for view in range(1 + MAX_FUTURE_VIEWS, 1, -1) if is_led_by_honest_peer(harness, view))
    proposal = make_proposal(harness, view, certify(harness, VoteKind.NOTARIZE, view - 1, A))
    receive(harness, harness.genesis.committee.get_leader(view), proposal)
    observe_vote(harness, 0, VoteKind.NULLIFY, 1)
    assert harness.rules == ["V1"]


@pytest.mark.parametrize(("view", "rules"), [(2 + MAX_FUTURE_VIEWS, []), (1 + MAX_FUTURE_VIEWS, ["V12", "V12"])])
def test_C1_V12_delayed_finalize_is_accepted_only_if_earlier_votes_may_have_been_dropped(
    view: View, rules: list[str]
) -> None:
    harness = make_harness(monitor_votes=True)
    receive_finalization(harness)
    proposal = make_proposal(harness, view)
    digest = proposal.header.digest
    receive(harness, harness.genesis.committee.get_leader(view), proposal)
    for peer in (1, 2):
        observe_vote(harness, peer, VoteKind.NOTARIZE, view, digest)
    receive(harness, 1, certify(harness, VoteKind.NOTARIZE, view - 1, A))
    observe_vote(harness, 0, VoteKind.NOTARIZE, view, digest)
    finalize = Vote(VoteKind.FINALIZE, 0, view, digest, bytes(64))
    receive(harness, 2, certify(harness, VoteKind.NOTARIZE, view, digest), finalize)
    assert harness.rules == rules


def test_V2_vote_for_a_proposal_from_a_non_leader_is_reported() -> None:
    harness = make_harness(monitor_votes=True)
    view = next(view for view in range(1, 9) if is_led_by_honest_peer(harness, view))
    proposal = make_proposal(harness, view)
    receive(harness, 3 - harness.genesis.committee.get_leader(view), proposal)
    receive(harness, 1, certify(harness, VoteKind.NOTARIZE, view - 1, A))
    observe_vote(harness, 0, VoteKind.NOTARIZE, view, proposal.header.digest)
    assert harness.rules == ["V2"]


def test_C4_vote_below_the_finality_in_a_requested_sync_response_is_reported() -> None:
    harness = make_harness(monitor_votes=True)
    send_request(harness, 1)
    receive_finalization(harness, 1)
    observe_vote(harness, 0, VoteKind.NULLIFY, 1)
    assert harness.rules == ["C4", "V1"]


def test_R2_late_unsolicited_duplicate_or_post_disconnect_sync_response_may_be_dropped() -> None:
    late, other, again, broken = (make_harness(monitor_votes=True) for _ in range(4))
    send_request(late, 1)
    late.nodes[0].pause(lambda: None)
    late.scheduler.run_until(1_000 * SYNC_TIMEOUT_MS)
    receive_finalization(late, 1)
    send_request(other, 2)
    receive_finalization(other, 1)
    send_request(again, 1)
    receive(again, 1, SyncResponse((), None))
    receive_finalization(again, 1)
    send_request(broken, 1)
    broken.observers.on_handled(broken.nodes[0], PeerDisconnected(1), ())
    receive_finalization(broken, 1)
    harnesses = (late, other, again, broken)
    for harness in harnesses:
        observe_vote(harness, 0, VoteKind.NULLIFY, 1)
    assert [harness.rules for harness in harnesses] == [[], [], [], []]


def test_actual_view_stays_between_the_models_certain_and_possible_views(monkeypatch: pytest.MonkeyPatch) -> None:
    learn = ModelTracker.on_handled
    outside = []
    compared = []

    def compare(self: ModelTracker, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        learn(self, node, event, effects)
        model = self.models[node.index]
        is_honest = node.index not in self._history.faulty
        is_vote = event is None or (isinstance(event, MessageReceived) and isinstance(event.message, Vote))
        if is_vote and is_honest and not model.is_installing and node.replica and node.replica.observer_reason is None:
            view = node.replica.get_statistics().view
            compared.append(view)
            if not model.certain_view <= view <= model.view:
                outside.append((node.index, model.certain_view, view, model.view))

    monkeypatch.setattr(ModelTracker, "on_handled", compare)
    run_seed(9, SimulationOptions(4, byzantine=1))
    assert compared
    assert outside == []


@pytest.mark.parametrize(("is_reconnected", "rules"), [(False, []), (True, ["L2b"])])
def test_L2b_hello_after_a_push_needs_a_resend_only_on_a_new_connection(is_reconnected: bool, rules: list[str]) -> None:
    harness = CheckerHarness()
    batch = make_batch(0, 1)
    node = harness.nodes[0]
    monitor = LaneMonitor(harness.epoch, 4)
    model = ModelTracker(harness.epoch, 4).models[0]
    node.store.durable.add(batch)
    monitor.on_decided(node, model, None, ())
    monitor.on_push(node, model, 1, batch)
    if is_reconnected:
        monitor.on_decided(node, model, PeerDisconnected(1), ())
    hello = Hello(harness.genesis.network_id, 0, 1, 0, 0, ZERO_DIGEST, (), (), Have((), ()))
    monitor.on_decided(node, model, MessageReceived(1, hello), ())
    assert harness.rules == rules


@pytest.mark.parametrize(("is_forged", "rules"), [(True, []), (False, ["V2"])])
def test_V2_second_proposal_may_get_the_vote_only_if_the_first_was_invalid(is_forged: bool, rules: list[str]) -> None:
    harness = make_harness(monitor_votes=True)
    get_leader = harness.genesis.committee.get_leader
    view = next(each for each in range(2, 9) if get_leader(each) in (1, 2))
    entry = certify(harness, VoteKind.NULLIFY, view - 1)
    leader = get_leader(view)
    first = make_proposal(
        harness,
        view,
        replace(entry, signer_bitmap=encode_signers((0,)), signatures=entry.signatures[:1]) if is_forged else entry,
    )
    harness.observers.on_handled(harness.nodes[0], MessageReceived(leader, first), (BanPeer(leader, "invalid"),))
    second = Proposal(replace(first.header, time_ms=first.header.time_ms + 1), (entry,), bytes(64))
    receive(harness, leader, second, Vote(VoteKind.NOTARIZE, 0, view, second.header.digest, bytes(64)))
    assert harness.rules == rules


def test_chain_of_a_lane_ends_at_a_batch_whose_parent_is_not_at_the_previous_position() -> None:
    harness = CheckerHarness()
    first = make_batch(BYZANTINE, 5)
    second = make_batch(BYZANTINE, 5, first.digest)
    for each in (first, second):
        harness.history.record_headers(each)
    assert harness.history.get_chain(second.digest, 5) == [second.header]
