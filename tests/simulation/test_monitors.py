"""A monitor that judges decisions knows what a validator holds, and what it may hold."""

from __future__ import annotations

from typing import cast

import pytest

from sequencer.crypto.hashing import ZERO_DIGEST
from sequencer.simulation.checkers.decisions import VoteMonitor
from sequencer.simulation.checkers.forwarding import ForwardingMonitor
from sequencer.simulation.checkers.model import MAX_FUTURE_VIEWS, SYNC_TIMEOUT_MS, ModelTracker
from sequencer.simulation.checkers.timing import TimeoutMonitor
from sequencer.simulation.faults.fault import HEAL_US
from sequencer.simulation.options import SimulationOptions
from sequencer.simulation.runner import run_seed
from sequencer.simulation.runtime.node import SimulatedNode
from sequencer.types.block import FinalizedBlock
from sequencer.types.effects import Broadcast, Effect, InstallSnapshot, Send
from sequencer.types.events import Event, MessageReceived, PeerDisconnected, SnapshotInstalled, TimerFired
from sequencer.types.peer_messages import MAX_SYNC_BLOCKS, PeerMessage, SyncRequest, SyncResponse
from sequencer.types.primitives import Digest, View
from sequencer.types.recovery import EMPTY_RECOVERY
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.snapshot import SnapshotManifest
from sequencer.types.vote import Certificate, Proposal, Vote, VoteKind
from tests.support.checkers import CheckerHarness

A = bytes([1]) * 32
LIAR = 3
FINAL_VIEW = 9
"""What the Byzantine validator calls final in an answer that may be refused."""


def make_watched_scene(is_vote_watched: bool = False) -> CheckerHarness:
    """Return a scene in which validator 0 runs, 3 is Byzantine, and either F1-F6 or 0's new votes are watched."""
    scene = CheckerHarness()
    scene.history.faulty.add(LIAR)
    knowledge = ModelTracker(scene.history, 4)
    knowledge.add_monitor(VoteMonitor(scene.history) if is_vote_watched else ForwardingMonitor(scene.history, 4))
    scene.observers.add(knowledge)
    scene.nodes[0].boot()
    return scene


def tell(scene: CheckerHarness, peer: int, kind: VoteKind, view: int, digest: Digest = ZERO_DIGEST) -> None:
    """Let validator 0 handle a vote of `peer`, or cast it itself, and do nothing else."""
    vote = Vote(kind, 0, view, digest, bytes(64))
    event, effects = (None, (Broadcast(vote),)) if peer == 0 else (MessageReceived(peer, vote), ())
    scene.observers.on_handled(scene.nodes[0], event, effects)


def show(scene: CheckerHarness, peer: int, message: PeerMessage, *said: Vote) -> None:
    """Let validator 0 handle a message of `peer`, and say something about it at once."""
    effects = tuple(Broadcast(vote) for vote in said)
    scene.observers.on_handled(scene.nodes[0], MessageReceived(peer, message), effects)


def certify(scene: CheckerHarness, kind: VoteKind, view: View, digest: Digest = ZERO_DIGEST) -> Certificate:
    """Return a certificate that validators 0, 1 and 2 signed."""
    message = compute_signing_bytes(scene.genesis.chain_id, 0, SignatureKind(kind), view, digest)
    signatures = []
    for node in scene.nodes[:3]:
        assert node.config.signer is not None
        signatures.append(node.config.signer.sign(message))
    return Certificate(kind, 0, view, digest, (0, 1, 2), tuple(signatures))


def make_finalize(view: View) -> Vote:
    """Return validator 0's vote to finalize block A in `view`."""
    return Vote(VoteKind.FINALIZE, 0, view, A, bytes(64))


def make_proposal(scene: CheckerHarness, view: View, *justification: Certificate) -> Proposal:
    """Return a proposal of `view`; nobody looks at its signature, for its leader is correct."""
    return Proposal(scene.make_child(scene.genesis.header, view), justification, bytes(64))


def call_final(scene: CheckerHarness, peer: int = LIAR) -> None:
    """Let a peer answer with a finalization that is genuine; of the Byzantine validator the whole may be refused."""
    header = scene.make_child(scene.genesis.header, FINAL_VIEW)
    block = FinalizedBlock(header, certify(scene, VoteKind.FINALIZE, FINAL_VIEW, header.digest), ())
    show(scene, peer, SyncResponse((block,), None))


def ask(scene: CheckerHarness, peer: int) -> None:
    """Let validator 0 ask a peer for blocks."""
    scene.observers.on_handled(scene.nodes[0], TimerFired(), (Send(peer, SyncRequest(1, MAX_SYNC_BLOCKS)),))


def give_up(scene: CheckerHarness, view: int) -> None:
    """Let validator 0 nullify a view that a notarization let it into."""
    entry = Certificate(VoteKind.NOTARIZE, 0, view - 1, A, (), ())
    vote = Vote(VoteKind.NULLIFY, 0, view, ZERO_DIGEST, bytes(64), entry_certificate=entry)
    scene.observers.on_handled(scene.nodes[0], TimerFired(), (Broadcast(vote),))


def wait(scene: CheckerHarness) -> None:
    """Let longer than any view lasts go by."""
    scene.scheduler.run_until(60_000_000)


def find_view_of_another(scene: CheckerHarness) -> int:
    """Return the first view above 1 that validator 0 does not lead."""
    return next(view for view in range(2, 9) if scene.genesis.committee.get_leader(view) != 0)


def is_led_by_correct(scene: CheckerHarness, view: View) -> bool:
    """Tell whether the leader is another correct validator."""
    return scene.genesis.committee.get_leader(view) not in (0, LIAR)


def test_forwarding_monitor_leader_left_untold_is_reported() -> None:
    """F1: a view lasts its time, and its leader was never shown what led there."""
    scene = make_watched_scene()
    view = find_view_of_another(scene)
    for peer in (0, 1, 2):
        tell(scene, peer, VoteKind.NOTARIZE, view - 1, A)
    wait(scene)
    give_up(scene, view)
    assert scene.rules == ["F1"]


def test_forwarding_monitor_view_given_up_at_once_after_a_byzantine_vote_may_be_untold() -> None:
    """T5: who did not count the Byzantine vote enters later than it might have, and may give up at once. # F1"""
    scene = make_watched_scene()
    view = find_view_of_another(scene)
    for peer in (0, 1, LIAR):
        tell(scene, peer, VoteKind.NOTARIZE, view - 1, A)
    wait(scene)
    tell(scene, 2, VoteKind.NOTARIZE, view - 1, A)
    give_up(scene, view)
    assert scene.rules == []


def test_forwarding_monitor_nullification_kept_is_reported() -> None:
    """F6: three correct validators nullify, and who counts it says nothing."""
    scene = make_watched_scene()
    for peer in (0, 1, 2):
        tell(scene, peer, VoteKind.NULLIFY, 1)
    assert scene.rules == ["F6"]


def test_forwarding_monitor_late_nullify_below_a_finalized_view_is_no_nullification() -> None:
    """C4: who may have finalized a higher view, if with a Byzantine vote, need not count a late nullify. # F6"""
    scene = make_watched_scene()
    for peer in (0, 1):
        tell(scene, peer, VoteKind.NULLIFY, 1)
    for peer in (0, 1, LIAR):
        tell(scene, peer, VoteKind.FINALIZE, 2, A)
    tell(scene, 2, VoteKind.NULLIFY, 1)
    assert scene.rules == []


@pytest.mark.parametrize(("is_adopting", "rules"), [(False, ["F4"]), (True, [])])
def test_forwarding_monitor_late_vote_is_to_be_answered_unless_it_waits(is_adopting: bool, rules: list[str]) -> None:
    """F4: who is late is answered at once; but what comes while a snapshot is made durable waits for that. # R2"""
    scene = make_watched_scene()
    show(scene, 1, certify(scene, VoteKind.NULLIFY, 1))
    if is_adopting:
        claim = cast(SnapshotManifest, None)  # nobody looks at it
        scene.observers.on_handled(scene.nodes[0], TimerFired(), (InstallSnapshot(claim, b""),))
    tell(scene, 2, VoteKind.NULLIFY, 1)
    assert scene.rules == rules


@pytest.mark.parametrize(("is_jumping", "rules"), [(False, ["T2"]), (True, [])])
def test_time_monitor_view_may_last_longer_only_after_a_jump_to_a_snapshot(is_jumping: bool, rules: list[str]) -> None:
    """T2: nobody waits much longer than T_MAX for a proposal; but a jump starts the view's times anew. # R2"""
    scene = make_watched_scene()
    knowledge = ModelTracker(scene.history, 4)
    knowledge.add_monitor(TimeoutMonitor(scene.history, 4))
    scene.observers.add(knowledge)
    view, long_us = find_view_of_another(scene), 2_000 * scene.genesis.parameters.max_view_timeout_ms
    scene.scheduler.run_until(HEAL_US)
    show(scene, 1, certify(scene, VoteKind.NULLIFY, view - 1))
    scene.scheduler.run_until(HEAL_US + long_us)
    if is_jumping:
        scene.observers.on_handled(scene.nodes[0], SnapshotInstalled(EMPTY_RECOVERY), ())
    scene.scheduler.run_until(HEAL_US + 2 * long_us)
    give_up(scene, view)
    assert [rule for rule in scene.rules if rule == "T2"] == rules


def test_vote_monitor_proposal_tells_what_an_answer_that_may_be_refused_called_final() -> None:
    """V12: who refused a forged answer finalizes what the next proposal shows to be notarized. # R2 P3"""
    scene = make_watched_scene(is_vote_watched=True)
    call_final(scene)
    proposal = make_proposal(scene, 3, certify(scene, VoteKind.NOTARIZE, 2, A))
    show(scene, scene.genesis.committee.get_leader(3), proposal, make_finalize(2))
    assert scene.rules == []


def test_vote_monitor_entry_of_a_nullify_tells_what_an_answer_that_may_be_refused_called_final() -> None:
    """V12: the same, told by a nullify that carries what let its sender in. # R2 F3"""
    scene = make_watched_scene(is_vote_watched=True)
    call_final(scene)
    entry = certify(scene, VoteKind.NOTARIZE, 2, A)
    show(scene, 1, Vote(VoteKind.NULLIFY, 0, 3, ZERO_DIGEST, bytes(64), entry_certificate=entry), make_finalize(2))
    assert scene.rules == []


def test_vote_monitor_finalize_of_what_nothing_shows_to_be_notarized_is_reported() -> None:
    """V12: that an answer may have been refused excuses nobody who has seen no notarization of the view."""
    scene = make_watched_scene(is_vote_watched=True)
    call_final(scene)
    proposal = make_proposal(scene, 3, certify(scene, VoteKind.NULLIFY, 2))
    show(scene, scene.genesis.committee.get_leader(3), proposal, make_finalize(2))
    assert scene.rules == ["V12"]


def test_vote_monitor_finalize_later_than_at_the_moment_of_notarization_is_reported() -> None:
    """V12: a proposal that is surely read gives the one moment to finalize, whatever was called final before."""
    scene = make_watched_scene(is_vote_watched=True)
    call_final(scene)
    proposal = make_proposal(scene, 3, certify(scene, VoteKind.NOTARIZE, 2, A))
    show(scene, scene.genesis.committee.get_leader(3), proposal)
    tell(scene, 0, VoteKind.FINALIZE, 2, A)
    assert scene.rules == ["V12", "V12"]
    assert scene.history.violations[0].detail == "finalizes later than at the moment of notarization"


def test_vote_monitor_proposal_that_may_be_too_far_ahead_may_be_dropped() -> None:
    """C1: who refused a forged answer is in view 1 still, and reads no proposal of a view far above it. # V1"""
    scene = make_watched_scene(is_vote_watched=True)
    call_final(scene)
    view = next(view for view in range(2 + MAX_FUTURE_VIEWS, 20 + MAX_FUTURE_VIEWS) if is_led_by_correct(scene, view))
    proposal = make_proposal(scene, view, certify(scene, VoteKind.NOTARIZE, view - 1, A))
    show(scene, scene.genesis.committee.get_leader(view), proposal)
    tell(scene, 0, VoteKind.NULLIFY, 1)
    assert scene.rules == []


def test_vote_monitor_vote_in_a_view_that_a_proposal_has_surely_ended_is_reported() -> None:
    """V1: a proposal of a view that is not too far ahead is read, and leads into its view."""
    scene = make_watched_scene(is_vote_watched=True)
    view = next(view for view in range(1 + MAX_FUTURE_VIEWS, 1, -1) if is_led_by_correct(scene, view))
    proposal = make_proposal(scene, view, certify(scene, VoteKind.NOTARIZE, view - 1, A))
    show(scene, scene.genesis.committee.get_leader(view), proposal)
    tell(scene, 0, VoteKind.NULLIFY, 1)
    assert scene.rules == ["V1"]


@pytest.mark.parametrize(("view", "rules"), [(2 + MAX_FUTURE_VIEWS, []), (1 + MAX_FUTURE_VIEWS, ["V12", "V12"])])
def test_vote_monitor_votes_that_may_be_too_far_ahead_may_be_dropped(view: View, rules: list[str]) -> None:
    """C1: with votes that it dropped an own vote makes no notarization, so the moment to finalize comes later. # V12"""
    scene = make_watched_scene(is_vote_watched=True)
    call_final(scene)
    proposal = make_proposal(scene, view)
    digest = proposal.header.digest
    show(scene, scene.genesis.committee.get_leader(view), proposal)
    for peer in (1, 2):
        tell(scene, peer, VoteKind.NOTARIZE, view, digest)
    show(scene, 1, certify(scene, VoteKind.NOTARIZE, view - 1, A))
    tell(scene, 0, VoteKind.NOTARIZE, view, digest)
    finalize = Vote(VoteKind.FINALIZE, 0, view, digest, bytes(64))
    show(scene, 2, certify(scene, VoteKind.NOTARIZE, view, digest), finalize)
    assert scene.rules == rules


def test_vote_monitor_vote_for_what_its_leader_did_not_propose_is_reported() -> None:
    """V2: whoever else proposes it, and however right it is."""
    scene = make_watched_scene(is_vote_watched=True)
    view = next(view for view in range(1, 9) if is_led_by_correct(scene, view))
    proposal = make_proposal(scene, view)
    show(scene, 3 - scene.genesis.committee.get_leader(view), proposal)
    show(scene, 1, certify(scene, VoteKind.NOTARIZE, view - 1, A))
    tell(scene, 0, VoteKind.NOTARIZE, view, proposal.header.digest)
    assert scene.rules == ["V2"]


def test_vote_monitor_vote_below_what_an_awaited_answer_proves_final_is_reported() -> None:
    """C4: a correct peer answers in time what it was asked, so it is read."""
    scene = make_watched_scene(is_vote_watched=True)
    ask(scene, 1)
    call_final(scene, 1)
    tell(scene, 0, VoteKind.NULLIFY, 1)
    assert scene.rules == ["C4", "V1"]


def test_vote_monitor_answer_that_nobody_waits_for_may_be_dropped() -> None:
    """R2: what comes too late, from another peer, twice, or over a new connection proves nothing final. # C4"""
    late, other, again, broken = (make_watched_scene(is_vote_watched=True) for _ in range(4))
    ask(late, 1)
    late.nodes[0].pause(lambda: None)
    late.scheduler.run_until(1_000 * SYNC_TIMEOUT_MS)
    call_final(late, 1)
    ask(other, 2)
    call_final(other, 1)
    ask(again, 1)
    show(again, 1, SyncResponse((), None))
    call_final(again, 1)
    ask(broken, 1)
    broken.observers.on_handled(broken.nodes[0], PeerDisconnected(1), ())
    call_final(broken, 1)
    scenes = (late, other, again, broken)
    for scene in scenes:
        tell(scene, 0, VoteKind.NULLIFY, 1)
    assert [scene.rules for scene in scenes] == [[], [], [], []]


def test_knowledge_of_a_seed_encloses_the_view_of_every_validator(monkeypatch: pytest.MonkeyPatch) -> None:
    """After every vote each correct validator is in a view between what it surely knows and what it may know.

    In this seed one starts on a snapshot above its newest stored finalization, and goes on from that. # R1
    """
    learn, outside, compared = ModelTracker.on_handled, [], []

    def compare(self: ModelTracker, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        learn(self, node, event, effects)
        model, is_judged = self.models[node.index], node.index not in self._history.faulty
        is_vote = event is None or (isinstance(event, MessageReceived) and isinstance(event.message, Vote))
        if is_vote and is_judged and not model.is_installing and node.replica and node.replica.observer_reason is None:
            view = node.replica.get_statistics().view
            compared.append(view)
            if not model.certain_view <= view <= model.view:
                outside.append((node.index, model.certain_view, view, model.view))

    monkeypatch.setattr(ModelTracker, "on_handled", compare)
    run_seed(9, SimulationOptions(4, byzantine=1))
    assert compared
    assert outside == []
