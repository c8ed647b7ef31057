"""Every checker of agreement, votes and data fails on a run that breaks its rule, and only then."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from sequencer.simulation.checkers.agreement import CertificateChecker, PrefixChecker
from sequencer.simulation.checkers.availability import AvailabilityChecker, HaveChecker, VoteAvailabilityChecker
from sequencer.simulation.checkers.commitments import CommitmentChecker
from sequencer.simulation.checkers.history import RunHistory
from sequencer.simulation.checkers.progress import (
    MAX_FORGED,
    BanChecker,
    InclusionChecker,
    NodeHealthChecker,
    ProgressChecker,
)
from sequencer.simulation.checkers.submissions import SubmissionChecker
from sequencer.simulation.checkers.votes import DoubleSignChecker, VotingRulesChecker
from sequencer.simulation.runtime.scheduler import SECOND
from sequencer.simulation.runtime.signatures import SimulatedScheme
from sequencer.types.batch import encode_payload
from sequencer.types.block import BlockHeader, FinalizedBlock
from sequencer.types.bundle import Bundle
from sequencer.types.commitment import CommitmentCertificate
from sequencer.types.effects import PersistVote, RespondToSubmission, SubmissionResult, SubmissionStatus
from sequencer.types.item import compute_item_id
from sequencer.types.outcome import Reason, Rejection
from sequencer.types.peer_messages import PROTOCOL_VERSION, Have, HaveEntry, Hello
from sequencer.types.primitives import Tip
from sequencer.types.recovery import RecordKind, VoteRecord
from sequencer.types.vote import Certificate, Vote, VoteKind
from tests.support.checkers import CheckerHarness, make_batch

A, B = bytes([1]) * 32, bytes([2]) * 32
NO_DELIVERED = (0, 0, 0, 0)


def test_certificate_checker_accepts_a_chain_with_a_nullified_view() -> None:
    """A block whose skipped view is nullified may be finalized."""
    scene = CheckerHarness()
    CertificateChecker(scene.history)
    scene.certify(VoteKind.NULLIFY, 1)
    header = scene.propose(scene.make_child(scene.genesis.header, 2))
    scene.certify(VoteKind.NOTARIZE, 2, header.digest)
    scene.certify(VoteKind.FINALIZE, 2, header.digest)
    assert scene.rules == []


def test_certificate_checker_reports_two_notarizations_in_one_view() -> None:
    """I2: two strong sets for two blocks."""
    scene = CheckerHarness()
    CertificateChecker(scene.history)
    scene.certify(VoteKind.NOTARIZE, 1, A)
    scene.certify(VoteKind.NOTARIZE, 1, B)
    assert scene.rules == ["I2"]


def test_certificate_checker_reports_finalized_and_nullified_view() -> None:
    """I4: F and Z of one view, in either order."""
    scene = CheckerHarness()
    CertificateChecker(scene.history)
    header = scene.propose(scene.make_child(scene.genesis.header, 1))
    scene.certify(VoteKind.NOTARIZE, 1, header.digest)
    scene.certify(VoteKind.FINALIZE, 1, header.digest)
    scene.certify(VoteKind.NULLIFY, 1)
    assert scene.rules == ["I4"]


def test_certificate_checker_reports_two_finalized_blocks_at_one_height() -> None:
    """I1: two chains, both finalized, part at height 1."""
    scene = CheckerHarness()
    CertificateChecker(scene.history)
    for view in (1, 2):
        header = scene.propose(scene.make_child(scene.genesis.header, view))
        scene.certify(VoteKind.NOTARIZE, view, header.digest)
        scene.certify(VoteKind.FINALIZE, view, header.digest)
    assert "I1" in scene.rules


def test_certificate_checker_reports_finalization_without_notarization() -> None:
    """I7: F needs N."""
    scene = CheckerHarness()
    CertificateChecker(scene.history)
    header = scene.propose(scene.make_child(scene.genesis.header, 1))
    scene.certify(VoteKind.FINALIZE, 1, header.digest)
    assert scene.rules == ["I7"]


def test_certificate_checker_reports_view_skipped_without_nullification() -> None:
    """I6: view 1 is neither the parent's nor nullified."""
    scene = CheckerHarness()
    CertificateChecker(scene.history)
    header = scene.propose(scene.make_child(scene.genesis.header, 2))
    scene.certify(VoteKind.NOTARIZE, 2, header.digest)
    scene.certify(VoteKind.FINALIZE, 2, header.digest)
    assert scene.rules == ["I6"]


def test_prefix_checker_reports_another_block_and_another_order() -> None:
    """I1, I5: what two nodes deliver at one height is the same, byte for byte."""
    scene = CheckerHarness()
    scene.observers.add(PrefixChecker(scene.history, 4))
    batches = (make_batch(0, 1), make_batch(1, 1))
    header = scene.make_child(scene.genesis.header, 1)
    other = scene.make_child(scene.genesis.header, 1, time_ms=2)
    orders = ((header, batches), (header, batches), (header, batches[::-1]), (other, batches))
    for node, (chosen, order) in enumerate(orders):
        scene.nodes[node].store.append(FinalizedBlock(chosen, None, order))
        scene.observers.on_durable(scene.nodes[node], *scene.nodes[node].store.sync())
    assert scene.rules == ["I5", "I1"]


def test_prefix_checker_reports_gap_and_time_that_runs_ahead() -> None:
    """I5, I10: heights follow each other; no block is later than every clock allows."""
    scene = CheckerHarness()
    scene.observers.add(PrefixChecker(scene.history, 4))
    first = scene.make_child(scene.genesis.header, 1)
    late = scene.make_child(first, 2, time_ms=60_000)
    scene.nodes[0].store.append(FinalizedBlock(late, None, ()))
    scene.observers.on_durable(scene.nodes[0], *scene.nodes[0].store.sync())
    assert scene.rules == ["I5", "I10"]


def test_signature_checker_reports_contradicting_votes_across_a_restart() -> None:
    """I9: a second notarize in one view is a contradiction when it is logged and when it is sent."""
    scene = CheckerHarness()
    scene.observers.add(DoubleSignChecker(scene.history, 4))
    scene.vote(0, VoteKind.NOTARIZE, 1, A)
    scene.vote(0, VoteKind.NOTARIZE, 1, A)
    assert scene.rules == []
    scene.vote(0, VoteKind.NOTARIZE, 1, B)
    assert scene.rules == ["I9", "I9"]


def test_signature_checker_reports_a_vote_that_is_not_durable() -> None:
    """D1: what is sent is on the disk."""
    scene = CheckerHarness()
    scene.observers.add(DoubleSignChecker(scene.history, 4))
    scene.vote(0, VoteKind.NULLIFY, 1, is_logged=False)
    assert scene.rules == ["D1"]


def test_signature_checker_reports_votes_in_a_forbidden_order() -> None:
    """V11, V12: after nullify neither notarize nor finalize; after finalize no nullify."""
    scene = CheckerHarness()
    scene.observers.add(DoubleSignChecker(scene.history, 4))
    scene.vote(0, VoteKind.NULLIFY, 1)
    scene.vote(0, VoteKind.NOTARIZE, 1, A)
    scene.vote(1, VoteKind.NULLIFY, 1)
    scene.vote(1, VoteKind.FINALIZE, 1, A)
    scene.vote(2, VoteKind.FINALIZE, 1, A)
    scene.vote(2, VoteKind.NULLIFY, 1)
    assert scene.rules == ["V11", "V12", "V11"]


def test_signature_checker_accepts_notarize_before_nullify() -> None:
    """Notarize, then nullify, is legal."""
    scene = CheckerHarness()
    scene.observers.add(DoubleSignChecker(scene.history, 4))
    scene.vote(0, VoteKind.NOTARIZE, 1, A)
    scene.vote(0, VoteKind.NULLIFY, 1)
    assert scene.rules == []


def test_signature_checker_reports_finalize_that_is_derived_late() -> None:
    """V12: finalize only in the view where the notarization was first obtained."""
    scene = CheckerHarness()
    scene.observers.add(DoubleSignChecker(scene.history, 4))
    scene.vote(0, VoteKind.NULLIFY, 2)
    scene.vote(0, VoteKind.FINALIZE, 1, A)
    assert scene.rules == ["V12"]


def test_signature_checker_reports_new_vote_below_the_log_after_restart() -> None:
    """R1: the highest logged view is the floor; logged votes may be sent again."""
    scene = CheckerHarness()
    scene.observers.add(DoubleSignChecker(scene.history, 4))
    scene.log_vote(0, RecordKind.NOTARIZE, 2, A)
    scene.log_vote(0, RecordKind.NULLIFY, 5)
    scene.observers.on_boot(scene.nodes[0])
    scene.vote(0, VoteKind.NOTARIZE, 2, A, is_logged=False)
    assert scene.rules == []
    scene.vote(0, VoteKind.NULLIFY, 3)
    assert scene.rules[0] == "R1"


def test_voting_rules_checker_reports_unjustified_parent() -> None:
    """V3: the parent is notarized and every skipped view nullified."""
    scene = CheckerHarness()
    scene.observers.add(VotingRulesChecker(scene.history))
    good = scene.propose(scene.make_child(scene.genesis.header, 1))
    scene.vote(0, VoteKind.NOTARIZE, 1, good.digest)
    assert scene.rules == []
    skipping = scene.propose(scene.make_child(scene.genesis.header, 3))
    scene.vote(0, VoteKind.NOTARIZE, 3, skipping.digest)
    orphan = scene.propose(scene.make_child(skipping, 4))
    scene.vote(0, VoteKind.NOTARIZE, 4, orphan.digest)
    assert scene.rules == ["V3", "V3", "V3"]


def test_voting_rules_checker_reports_cut_and_time_out_of_bounds() -> None:
    """V5, V7: a lane advances by at most W_ADV; time lies above the parent's and within the drift."""
    scene = CheckerHarness()
    scene.observers.add(VotingRulesChecker(scene.history))
    far = scene.propose(scene.make_child(scene.genesis.header, 1, {0: Tip(5, A)}))
    scene.vote(0, VoteKind.NOTARIZE, 1, far.digest)
    early = scene.propose(scene.make_child(scene.genesis.header, 1, time_ms=501))
    scene.vote(1, VoteKind.NOTARIZE, 1, early.digest)
    assert scene.rules == ["V5", "V7"]


def test_voting_rules_checker_looks_at_a_vote_that_a_hello_shows_first() -> None:
    """V5: a crash kept the vote back; after it HELLO says it."""
    scene = CheckerHarness()
    scene.observers.add(VotingRulesChecker(scene.history))
    far = scene.propose(scene.make_child(scene.genesis.header, 1, {0: Tip(5, A)}))
    vote = Vote(VoteKind.NOTARIZE, 0, 1, far.digest, bytes(64))
    hello = Hello(PROTOCOL_VERSION, scene.genesis.chain_id, 0, 2, 0, 0, A, (), (vote,), Have((), NO_DELIVERED))
    scene.observers.on_sent(scene.nodes[1], 2, hello)
    assert scene.rules == ["V5"]


def test_voting_rules_checker_knows_the_block_of_a_leader_that_died_before_it_proposed() -> None:
    """V2: its HELLO says that it voted for a block which it has written down and shown to nobody."""
    scene = CheckerHarness()
    scene.observers.add(VotingRulesChecker(scene.history))
    for view, is_written in ((1, True), (2, False)):
        header = scene.make_child(scene.genesis.header, view)
        if is_written:
            record = VoteRecord(RecordKind.PROPOSAL, 0, view, header.digest)
            scene.observers.on_handled(scene.nodes[0], None, (PersistVote(record, header),))
        scene.vote(0, VoteKind.NOTARIZE, view, header.digest)
    assert scene.rules == ["V2"]


def test_voting_rules_checker_excuses_a_vote_by_the_clock_that_the_voter_saw() -> None:
    """V7: a vote that a slow disk delays is right if it was so when it was decided; the clock may jump."""
    scene = CheckerHarness()
    scene.observers.add(VotingRulesChecker(scene.history))
    header = scene.propose(scene.make_child(scene.genesis.header, 1, time_ms=10_500))
    scene.nodes[0].clock.set_shift(10_000)
    scene.decide_notarize(0, header)
    for shift_ms in (0, -10_000):
        scene.nodes[0].clock.set_shift(shift_ms)
    scene.scheduler.run_until(1 * SECOND)
    scene.vote(0, VoteKind.NOTARIZE, 1, header.digest)
    assert scene.rules == []


def test_voting_rules_checker_reports_a_vote_that_only_another_clock_excuses() -> None:
    """V7: what the voter's clock showed before it decided, or shows when the vote is sent, is no excuse."""
    scene = CheckerHarness()
    scene.observers.add(VotingRulesChecker(scene.history))
    header = scene.propose(scene.make_child(scene.genesis.header, 1, time_ms=501))
    for shift_ms in (10_000, 0):
        scene.nodes[0].clock.set_shift(shift_ms)
    for node in (0, 1):
        scene.decide_notarize(node, header)
    scene.nodes[1].clock.set_shift(10_000)
    scene.scheduler.run_until(1 * SECOND)
    for node in (0, 1):
        scene.vote(node, VoteKind.NOTARIZE, 1, header.digest)
    assert scene.rules == ["V7", "V7"]


def test_availability_checker_reports_notarized_batch_that_nobody_holds() -> None:
    """I8: shown is not enough, one honest disk must hold it."""
    scene = CheckerHarness()
    AvailabilityChecker(scene.history)
    held, shown = make_batch(0, 1), make_batch(1, 1)
    scene.store_batch(3, held)
    scene.observers.on_sent(scene.nodes[1], None, shown)
    header = scene.propose(scene.make_child(scene.genesis.header, 1, {0: Tip(1, held.digest)}))
    scene.certify(VoteKind.NOTARIZE, 1, header.digest)
    assert scene.rules == []
    header = scene.propose(scene.make_child(header, 2, {1: Tip(1, shown.digest)}))
    scene.certify(VoteKind.NOTARIZE, 2, header.digest)
    assert scene.rules == ["I8"]


def test_have_checker_reports_hole_and_batch_that_is_not_durable() -> None:
    """L4: HAVE promises the whole chain down to what is delivered, on disk."""
    scene = CheckerHarness()
    scene.observers.add(HaveChecker(scene.history, 4))
    first = make_batch(0, 1)
    second = make_batch(0, 2, first.digest)
    for batch in (first, second):
        scene.observers.on_sent(scene.nodes[0], None, batch)
    scene.store_batch(1, second)
    have = Have((HaveEntry(0, 2, second.digest),), NO_DELIVERED)
    scene.observers.on_sent(scene.nodes[1], None, have)
    assert scene.rules == ["L4"]
    scene.store_batch(2, first)
    scene.store_batch(2, second)
    scene.observers.on_sent(scene.nodes[2], None, have)
    assert scene.rules == ["L4"]


def test_have_checker_reports_two_batches_in_one_place() -> None:
    """L4: never HAVE of two digests for one position."""
    scene = CheckerHarness()
    scene.observers.add(HaveChecker(scene.history, 4))
    for payload in (b"\x90", b"\x91\xc4\x00"):
        batch = make_batch(0, 1, payload=payload)
        scene.store_batch(1, batch)
        scene.observers.on_sent(scene.nodes[1], None, Have((HaveEntry(0, 1, batch.digest),), NO_DELIVERED))
    assert scene.rules == ["L4"]


def test_vote_availability_checker_wants_the_chain_or_weak_power() -> None:
    """V6: one voice is not enough at n = 4, two are, and so is the chain itself."""
    scene, header, have = make_scene_of_one_batch()
    for peer in (0, 3):
        scene.observers.on_received(scene.nodes[2], peer, have)
    scene.observers.on_received(scene.nodes[1], 0, have)
    for voter in (2, 3):
        scene.decide_notarize(voter, header)
    assert scene.rules == []
    scene.decide_notarize(1, header)
    assert scene.rules == ["V6"]


def test_vote_availability_checker_a_word_after_the_decision_excuses_nothing() -> None:
    """V6: a slow disk delays the vote, and weak power says HAVE meanwhile."""
    scene, header, have = make_scene_of_one_batch()
    scene.decide_notarize(1, header)
    for peer in (0, 3):
        scene.observers.on_received(scene.nodes[1], peer, have)
    scene.vote(1, VoteKind.NOTARIZE, 1, header.digest)
    assert scene.rules == ["V6"]


def make_scene_of_one_batch() -> tuple[CheckerHarness, BlockHeader, Have]:
    """Return a scene, a block with one batch that only validator 3 holds, and the HAVE of it."""
    scene = CheckerHarness()
    scene.observers.add(VoteAvailabilityChecker(scene.history, 4))
    batch = make_batch(0, 1)
    scene.observers.on_sent(scene.nodes[0], None, batch)
    scene.store_batch(3, batch)
    header = scene.propose(scene.make_child(scene.genesis.header, 1, {0: Tip(1, batch.digest)}))
    return scene, header, Have((HaveEntry(0, 1, batch.digest),), NO_DELIVERED)


def test_progress_checker_reports_a_validator_that_stands_still() -> None:
    """I12: three new heights after the healing, on everyone."""
    scene = CheckerHarness()
    progress = ProgressChecker(scene.history)
    progress.record_heal()
    header = scene.genesis.header
    for view in range(1, 4):
        header = scene.make_child(header, view)
        for node in scene.nodes[:3]:
            node.store.append(FinalizedBlock(header, None, ()))
            scene.observers.on_durable(node, *node.store.sync())
    progress.check_after_heal(scene.nodes[:3])
    assert scene.rules == []
    progress.check_after_heal(scene.nodes)
    assert scene.rules == ["I12"]


def test_progress_checker_reports_a_network_that_stands_still() -> None:
    """I12: nobody is behind anybody, and yet nothing comes any more."""
    scene = CheckerHarness()
    progress = ProgressChecker(scene.history)
    header = scene.genesis.header
    for view in range(1, 4):
        header = scene.make_child(header, view)
        store_block(scene, range(4), header)
    progress.check_end(scene.nodes)
    assert scene.rules == []
    scene.scheduler.run_until(20 * SECOND, 1)
    progress.check_end(scene.nodes)
    assert scene.rules == ["I12"]


def test_commitment_checker_reports_a_scheduled_height_that_stays_uncertified() -> None:
    """E2: a certificate may take its time, and then it is due."""
    scene = CheckerHarness()
    commitments = CommitmentChecker(scene.history)
    interval_ms = scene.genesis.parameters.commitment_interval_ms
    store_block(scene, range(2), scene.make_child(scene.genesis.header, 1, time_ms=interval_ms))
    commitments.check_end(scene.nodes)
    assert scene.rules == []
    scene.scheduler.run_until(20 * SECOND, 1)
    scene.nodes[0].store.append(CommitmentCertificate(0, 1, A, (0, 1, 2), (bytes(64),) * 3))
    scene.nodes[0].store.sync()
    commitments.check_end(scene.nodes[:2])
    assert [(violation.rule, violation.node) for violation in scene.history.violations] == [("E2", 1)]


def test_commitment_checker_reports_a_certificate_that_nobody_signed() -> None:
    """E2: strong power is worth nothing without signatures."""
    scheme = SimulatedScheme()
    scene = CheckerHarness()
    for index in range(4):
        scheme.make_signer(f"val{index}")
    history = RunHistory(scene.scheduler, scene.genesis, verifier=scheme.make_verifier())
    certificate = CommitmentCertificate(0, 1, A, (0, 1, 2), (bytes(64),) * 3)
    CommitmentChecker(history).on_certified(scene.nodes[0], certificate)
    assert {violation.rule for violation in history.violations} == {"E2"}


def test_commitment_checker_reports_a_node_without_snapshots() -> None:
    """L7: blocks may go only where a snapshot takes their place, so there must be some."""
    scene = CheckerHarness()
    commitments = CommitmentChecker(scene.history)
    interval = scene.genesis.parameters.snapshot_interval_heights
    for height, expected in ((2 * interval, []), (2 * interval + 1, ["L7"])):
        header = replace(scene.make_child(scene.genesis.header, 1), height=height)
        store_block(scene, range(1), header)
        commitments.check_end(scene.nodes[:1])
        assert scene.rules == expected


def store_block(scene: CheckerHarness, nodes: Iterable[int], header: BlockHeader) -> None:
    """Let some nodes deliver an empty block."""
    for node in nodes:
        scene.nodes[node].store.append(FinalizedBlock(header, None, ()))
        scene.observers.on_durable(scene.nodes[node], *scene.nodes[node].store.sync())


def test_inclusion_checker_reports_a_lane_that_was_left_behind() -> None:
    """I13: an own batch that was durable in time is in the newest cut."""
    scene = CheckerHarness()
    inclusion = InclusionChecker(scene.history, 1_000)
    scene.observers.add(inclusion)
    batch = make_batch(0, 1)
    scene.log_vote(0, RecordKind.OWN_BATCH, 1, batch.digest)
    scene.store_batch(0, batch)
    header = scene.make_child(scene.genesis.header, 1)
    for tips, expected in (({}, ["I13"]), ({0: Tip(1, batch.digest)}, ["I13"])):
        header = scene.make_child(header, header.view + 1, tips)
        scene.nodes[1].store.append(FinalizedBlock(header, None, ()))
        scene.observers.on_durable(scene.nodes[1], *scene.nodes[1].store.sync())
        inclusion.check_end(scene.nodes)
        assert scene.rules == expected


def test_answer_checker_reports_what_is_accepted_and_in_no_batch() -> None:
    """O5: accepted means that the validator's own durable batch has the item, not another's."""
    scene = CheckerHarness()
    item = b"item"
    rejection = Rejection(Reason.MALFORMED, "item")
    scene.observers.add(SubmissionChecker(scene.history, 4, {}, lambda _: rejection))
    accepted = RespondToSubmission(1, (SubmissionResult(SubmissionStatus.ACCEPTED, compute_item_id(item, rejection)),))
    scene.store_batch(0, make_batch(0, 1, payload=encode_payload((item,))))
    scene.store_batch(1, make_batch(0, 1, payload=encode_payload((item,))))
    scene.observers.on_response(scene.nodes[0], accepted)
    assert scene.rules == []
    scene.observers.on_response(scene.nodes[1], accepted)
    assert scene.rules == ["O5"]


def test_answer_checker_reports_a_good_item_that_is_called_malformed() -> None:
    """O5: a reason that is not true misleads the client; for what is malformed it is true."""
    scene = CheckerHarness()
    bundle = Bundle(scene.genesis.chain_id, A, 0, 0, 0, 100, 0, (), ())
    rejection = Rejection(Reason.MALFORMED, "item")
    scene.observers.add(SubmissionChecker(scene.history, 4, {A: bundle}, lambda _: rejection))
    scene.nodes[0].boot()
    for name, expected in ((B, []), (A, ["O5"])):
        answer = RespondToSubmission(1, (SubmissionResult(SubmissionStatus.REJECTED, name, rejection),))
        scene.observers.on_response(scene.nodes[0], answer)
        assert scene.rules == expected


def test_honesty_checker_reports_ban_and_alarm() -> None:
    """C1, C2: among honest validators there is neither."""
    scene = CheckerHarness()
    scene.observers.add(NodeHealthChecker(scene.history))
    scene.observers.on_banned(scene.nodes[0], 1, "reason")
    scene.observers.on_alarm(scene.nodes[0], "reason")
    assert scene.rules == ["C1", "C2"]


def test_ban_checker_reports_a_forger_whom_nobody_bans() -> None:
    """C2: wrong certificates keep coming; a ban for something else is none for them."""
    scene = CheckerHarness()
    scene.history.faulty.add(3)
    bans = BanChecker(scene.history)
    scene.observers.add(bans)
    scene.observers.on_banned(scene.nodes[0], 3, "for something else")
    for view in range(MAX_FORGED):
        bans.check_end()
        assert scene.rules == []
        forged = Certificate(VoteKind.NULLIFY, 0, view, A, (3,), (bytes(64),))
        scene.observers.on_received(scene.nodes[0], 3, forged)
    bans.check_end()
    assert scene.rules == ["C2"]
    scene.observers.on_banned(scene.nodes[0], 3, "for the certificate")
    bans.check_end()
    assert scene.rules == ["C2"]
