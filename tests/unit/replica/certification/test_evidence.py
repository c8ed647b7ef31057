"""Replicas detect, verify, store and spread evidence of misbehaviour, and never accuse a correct validator."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from sequencer.protocol.chain.batch import Batch, compute_payload_hash
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.evidence import (
    Equivocation,
    Evidence,
    InvalidBatch,
    SignedDigest,
    encode_evidence,
    find_equivocation,
    make_signed_batch_digest,
    make_signed_proposal_digest,
)
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import EvidenceMessage, Have, HaveEntry
from sequencer.protocol.primitives import Tip
from sequencer.protocol.signing import SignatureKind
from sequencer.replica.certification.evidence_pool import MAX_EVIDENCE_PER_KIND, MAX_REPORTS_PER_WINDOW
from tests.support.core.committee import INVALID_SIGNATURE, VERIFY, name_digest, set_tip
from tests.unit.replica.test_byzantine import BYZANTINE, GROUP, HONEST, ByzantineCluster

A, B = sorted(name_digest(name) for name in "ab")
NOTARIZE = VoteKind.NOTARIZE
NULLIFY = VoteKind.NULLIFY
FINALIZE = VoteKind.FINALIZE


def get_rules(cluster: ByzantineCluster, index: int) -> list[str]:
    """Verify a replica's evidence, check that it accuses only the Byzantine validator, and return its rule ids."""
    held = cluster.replicas[index].get_evidence()
    for evidence in held:
        evidence.verify(cluster.genesis, VERIFY)
    assert {evidence.signer for evidence in held} <= {BYZANTINE}
    return [evidence.kind.rule for evidence in held]


def inject_votes(
    cluster: ByzantineCluster, votes: Sequence[tuple[VoteKind, bytes]], target: int, view: int = 5
) -> None:
    for kind, digest in votes:
        cluster.inject(GROUP.vote(BYZANTINE, kind, view, digest), target)


def make_equivocation(view: int, kind: SignatureKind = SignatureKind.NOTARIZE, signer: int = BYZANTINE) -> Equivocation:
    one, other = (
        SignedDigest(kind, 0, signer, view, digest, GROUP.sign(signer, kind, view, digest)) for digest in (A, B)
    )
    found = find_equivocation(one, other)
    assert found is not None
    return found


@pytest.mark.parametrize(
    ("rule", "votes"),
    [
        ("X1", [(NOTARIZE, A), (NOTARIZE, B)]),
        ("X2", [(FINALIZE, A), (FINALIZE, B)]),
        ("X3", [(NULLIFY, bytes(32)), (FINALIZE, B)]),
        ("X3", [(FINALIZE, A), (NULLIFY, bytes(32))]),
    ],
)
def test_X1_X2_X3_C1_conflicting_votes_sent_to_one_replica_become_evidence_on_all(
    rule: str, votes: list[tuple[VoteKind, bytes]]
) -> None:
    cluster = ByzantineCluster()
    inject_votes(cluster, votes, 0)
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [[rule]] * 3
    assert [disk.evidence for disk in cluster.disks.values()] == [[*cluster.replicas[0].get_evidence()]] * 3


def test_X1_X2_X3_compatible_votes_are_not_evidence() -> None:
    cluster = ByzantineCluster()
    inject_votes(cluster, [(NOTARIZE, A), (NULLIFY, bytes(32)), (NOTARIZE, A)], 0, 5)
    inject_votes(cluster, [(NOTARIZE, B), (FINALIZE, B)], 0, 6)
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [[]] * 3


def test_C1_G4_forged_second_vote_bans_its_sender_without_evidence() -> None:
    cluster = ByzantineCluster()
    inject_votes(cluster, [(NOTARIZE, A)], 0)
    cluster.inject(replace(GROUP.vote(BYZANTINE, NOTARIZE, 5, B), signature=INVALID_SIGNATURE), 0)
    assert get_rules(cluster, 0) == []
    assert [ban.peer for ban in cluster.find(0, out.BanPeer)] == [BYZANTINE]


def test_X1_C2_vote_that_conflicts_with_a_later_certificate_is_evidence() -> None:
    cluster = ByzantineCluster()
    cluster.inject(GROUP.vote(BYZANTINE, NOTARIZE, 1, B), 0)
    cluster.handle(0, events.MessageReceived(1, GROUP.certify(NOTARIZE, 1, A, (1, 2, BYZANTINE))))
    assert get_rules(cluster, 0) == ["X1"]


def test_X3_vote_that_conflicts_with_an_earlier_certificate_is_evidence() -> None:
    cluster = ByzantineCluster()
    cluster.handle(0, events.MessageReceived(1, GROUP.certify(FINALIZE, 1, A, (1, 2, BYZANTINE))))
    cluster.inject(GROUP.vote(BYZANTINE, NULLIFY, 1), 0)
    assert get_rules(cluster, 0) == ["X3"]


@pytest.mark.parametrize(
    ("first", "second", "rule"),
    [((NOTARIZE, A), (NOTARIZE, B), "X1"), ((FINALIZE, A), (FINALIZE, B), "X2"), ((NULLIFY, b""), (FINALIZE, A), "X3")],
)
def test_C2_conflicting_certificates_are_evidence_against_their_common_signers(
    first: tuple[VoteKind, bytes], second: tuple[VoteKind, bytes], rule: str
) -> None:
    cluster = ByzantineCluster()
    for kind, digest in (first, second):
        certificate = GROUP.certify(kind, 1, digest or bytes(32), (1, 2, BYZANTINE))
        cluster.handle(0, events.MessageReceived(1, certificate))
    held = cluster.replicas[0].get_evidence()
    assert [(evidence.kind.rule, evidence.signer) for evidence in held] == [(rule, 1), (rule, 2), (rule, BYZANTINE)]


def test_X4_V2_two_proposals_sent_to_one_replica_are_evidence() -> None:
    cluster = ByzantineCluster()
    view = GROUP.find_view(BYZANTINE)
    one, other = (GROUP.propose(GROUP.child(GROUP.root, view, step_ms=step)) for step in (40, 50))
    cluster.inject(one, 0)
    cluster.inject(other, 0)
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [["X4"]] * 3


def test_X4_two_proposals_sent_to_different_replicas_are_evidence() -> None:
    """No replica receives both, but their differing votes make them exchange the leader's signatures."""
    view = GROUP.find_view(BYZANTINE)
    cluster = ByzantineCluster()
    nullified = [GROUP.certify(NULLIFY, skipped) for skipped in range(1, view)]
    one, other = (GROUP.propose(GROUP.child(GROUP.root, view, step_ms=step), *nullified) for step in (40, 50))
    cluster.inject(one, 0, 1)
    cluster.inject(other, 2)
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [["X4"]] * 3


def test_X5_L3_lane_fork_sent_to_one_replica_is_evidence() -> None:
    cluster = ByzantineCluster()
    cluster.inject(GROUP.batch(BYZANTINE, 1, items=(b"left",)), 0)
    cluster.inject(GROUP.batch(BYZANTINE, 1, items=(b"right",)), 0)
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [["X5"]] * 3


def test_X5_lane_fork_sent_to_different_replicas_is_evidence() -> None:
    """Their differing HAVE announcements make them exchange the owner's signatures."""
    cluster = ByzantineCluster()
    cluster.inject(GROUP.batch(BYZANTINE, 1, items=(b"left",)), 0)
    cluster.inject(GROUP.batch(BYZANTINE, 1, items=(b"right",)), 2)
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [["X5"]] * 3


def test_X5_L4_false_have_is_not_evidence() -> None:
    """HAVE announcements are unsigned."""
    cluster = ByzantineCluster()
    batch = GROUP.batch(0, 1)
    cluster.inject(Have((HaveEntry(0, 1, batch.digest), HaveEntry(1, 1, A)), (0,) * 4))
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [[]] * 3


@pytest.mark.parametrize("targets", [(0, 0), (0, 2)])
def test_X6_E2_two_commitment_votes_at_one_height_are_evidence(targets: tuple[int, int]) -> None:
    cluster = ByzantineCluster()
    cluster.is_dropped = lambda source, target, message: isinstance(message, CommitmentVote)
    cluster.run(5_000, lambda: min(replica.engine.state.height for replica in cluster.replicas.values()) >= 1)
    for target, digest in zip(targets, (A, B), strict=True):
        cluster.inject(GROUP.commitment_vote(BYZANTINE, 1, digest), target)
    cluster.run(cluster.now_ms + 1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [["X6"]] * 3


def test_X6_E2_commitment_vote_that_conflicts_with_a_certificate_is_evidence() -> None:
    cluster = ByzantineCluster()
    cluster.inject(GROUP.commitment_vote(BYZANTINE, 400, A), 0)
    cluster.handle(0, events.MessageReceived(1, GROUP.commitment_certificate(400, B, (1, 2, BYZANTINE))))
    cluster.inject(GROUP.commitment_vote(1, 400, B), 0)
    assert get_rules(cluster, 0) == ["X6"]


def test_X7_V5_proposal_with_an_invalid_cut_is_evidence() -> None:
    view = GROUP.find_view(BYZANTINE)
    cluster = ByzantineCluster()
    nullified = [GROUP.certify(NULLIFY, skipped) for skipped in range(1, view)]
    cut = set_tip(GROUP.root.cut, 0, Tip(9, A))
    cluster.inject(GROUP.propose(GROUP.child(GROUP.root, view, cut), *nullified), 0)
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [["X7"]] * 3


def make_invalid_batch(stated: int, payload: bytes = b"payload", hashed: bytes = b"payload") -> Batch:
    header = replace(GROUP.batch(BYZANTINE, 1).header, payload_bytes=stated, payload_hash=compute_payload_hash(hashed))
    return Batch(header, GROUP.sign(BYZANTINE, SignatureKind.BATCH_HEADER, 1, header.digest), payload)


@pytest.mark.parametrize("stated", [6, 300_000])
def test_X7_L3_batch_with_a_false_size_is_evidence_and_bans_its_owner(stated: int) -> None:
    cluster = ByzantineCluster()
    cluster.inject(make_invalid_batch(stated), 0)
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in HONEST] == [["X7"]] * 3
    assert [ban.peer for ban in cluster.find(0, out.BanPeer)] == [BYZANTINE]


def test_X7_batch_with_a_mismatched_payload_or_signature_is_not_evidence() -> None:
    """A relaying peer could have altered either."""
    cluster = ByzantineCluster()
    cluster.inject(make_invalid_batch(7, hashed=b"another"), 0)
    cluster.inject(replace(make_invalid_batch(6), signature=INVALID_SIGNATURE), 0)
    assert get_rules(cluster, 0) == []


@pytest.mark.parametrize(
    "evidence",
    [
        replace(make_equivocation(5), second=replace(make_equivocation(5).second, signature=INVALID_SIGNATURE)),
        replace(
            make_equivocation(5, signer=1),
            first=replace(make_equivocation(5, signer=1).first, signature=INVALID_SIGNATURE),
        ),
        InvalidBatch(GROUP.batch(1, 1).header, GROUP.batch(1, 1).signature, GROUP.batch(1, 1).payload),
    ],
    ids=["forged", "against an honest one", "of an honest batch"],
)
def test_X1_invalid_evidence_is_dropped_and_bans_its_sender(evidence: Evidence) -> None:
    cluster = ByzantineCluster()
    cluster.inject(EvidenceMessage(evidence), 0)
    assert [ban.peer for ban in cluster.find(0, out.BanPeer)] == [BYZANTINE]
    assert cluster.replicas[0].get_evidence() == ()


def test_X1_forged_signed_digest_bans_its_sender_only_if_it_conflicts() -> None:
    cluster = ByzantineCluster()
    batch = GROUP.batch(1, 1)
    cluster.handle(0, events.MessageReceived(1, batch))
    forged = replace(make_signed_batch_digest(batch.header, INVALID_SIGNATURE), digest=A)
    cluster.inject(forged, 0)
    cluster.inject(replace(forged, number=2), 0)
    assert [ban.peer for ban in cluster.find(0, out.BanPeer)] == [BYZANTINE]
    assert cluster.replicas[0].get_evidence() == ()


def test_X6_conflicting_signed_digest_from_another_epoch_is_dropped() -> None:
    cluster = ByzantineCluster()
    vote = GROUP.commitment_vote(1, 400, A)
    cluster.handle(0, events.MessageReceived(1, vote))
    cluster.inject(SignedDigest(SignatureKind.COMMITMENT, 1, 1, 400, B, vote.signature), 0)
    assert not cluster.find(0, out.BanPeer)
    assert cluster.replicas[0].get_evidence() == ()


def test_X3_evidence_that_does_not_decode_is_neither_stored_nor_sent() -> None:
    """If such a signature ever passed the decoder, correct nodes would ban each other for relaying it."""
    cluster = ByzantineCluster()
    cluster.inject(GROUP.vote(BYZANTINE, FINALIZE, 5, A))
    cluster.inject(
        SignedDigest(SignatureKind.NULLIFY, 0, BYZANTINE, 5, B, GROUP.sign(BYZANTINE, SignatureKind.NULLIFY, 5, B))
    )
    assert [get_rules(cluster, index) for index in HONEST] == [[]] * 3
    assert [e for e in cluster.find(0, out.Broadcast) if isinstance(e.message, EvidenceMessage)] == []
    assert (cluster.replicas[0].get_statistics().counters["evidence_undecodable"], cluster.find(0, out.BanPeer)) == (
        1,
        [],
    )


def test_G4_signed_digests_do_not_count_as_votes() -> None:
    cluster = ByzantineCluster()
    for signer in (1, 2):
        signed = SignedDigest(NOTARIZE_KIND, 0, signer, 1, A, GROUP.sign(signer, NOTARIZE_KIND, 1, A))
        cluster.inject(signed, 0)
    cluster.inject(GROUP.vote(BYZANTINE, NOTARIZE, 1, A), 0)
    assert cluster.replicas[0].get_statistics().view == 1


NOTARIZE_KIND = SignatureKind.NOTARIZE


def test_I11_evidence_beyond_the_per_signer_limit_is_dropped_unverified() -> None:
    cluster = ByzantineCluster()
    for view in range(1, 12):
        cluster.inject(EvidenceMessage(make_equivocation(view)), 0)
    forged = make_equivocation(12)
    cluster.inject(EvidenceMessage(replace(forged, first=replace(forged.first, signature=INVALID_SIGNATURE))), 0)
    assert get_rules(cluster, 0) == ["X1"] * MAX_EVIDENCE_PER_KIND
    assert cluster.replicas[0].get_statistics().counters["evidence_rejected"] == 8
    assert cluster.replicas[0].get_statistics().counters["evidence_stored"] == MAX_EVIDENCE_PER_KIND
    assert cluster.find(0, out.BanPeer) == []


def test_I14_reports_about_one_signer_are_rate_limited() -> None:
    cluster = ByzantineCluster()
    view = GROUP.find_view(BYZANTINE)
    for number in range(view, view + 16):
        leader = GROUP.committee.get_leader(number)
        header = GROUP.child(GROUP.root, number)
        if leader != 0:
            cluster.handle(0, events.MessageReceived(leader, GROUP.propose(header)))
        cluster.inject(GROUP.vote(BYZANTINE, NOTARIZE, number, name_digest(str(number))), 0)
    sent = [e.message for e in cluster.find(0, out.Broadcast) if isinstance(e.message, SignedDigest)]
    assert sum(signed.signer == BYZANTINE for signed in sent) <= 2 * MAX_REPORTS_PER_WINDOW
    assert get_rules(cluster, 0) == []


def test_C1_G4_suspicious_vote_with_an_invalid_signature_bans_the_voter_and_is_not_relayed() -> None:
    cluster = ByzantineCluster()
    number = next(view for view in range(1, 20) if GROUP.committee.get_leader(view) not in (0, BYZANTINE))
    leader = GROUP.committee.get_leader(number)
    cluster.handle(0, events.MessageReceived(leader, GROUP.propose(GROUP.child(GROUP.root, number))))
    cluster.inject(replace(GROUP.vote(BYZANTINE, NOTARIZE, number, A), signature=INVALID_SIGNATURE), 0)
    reported = [e.message for e in cluster.find(0, out.Broadcast) if isinstance(e.message, SignedDigest)]
    assert all(signed.signer != BYZANTINE for signed in reported)
    assert [ban.peer for ban in cluster.find(0, out.BanPeer)] == [BYZANTINE]


def test_evidence_survives_a_restart_and_is_sent_to_new_peers() -> None:
    cluster = ByzantineCluster()
    cluster.stop(2)
    inject_votes(cluster, [(NOTARIZE, A), (NOTARIZE, B)], 0)
    cluster.run(500)
    cluster.restart(0)
    cluster.stop(1)
    cluster.start(2, cluster.disks[2].recover())
    cluster.run(1_000)
    assert [get_rules(cluster, index) for index in (0, 2)] == [["X1"]] * 2


def test_corrupt_stored_evidence_is_dropped_on_restart() -> None:
    cluster = ByzantineCluster()
    pair = make_equivocation(5)
    cluster.disks[0].evidence = [
        replace(pair, first=replace(pair.first, signature=INVALID_SIGNATURE)),
        make_equivocation(6),
    ]
    cluster.restart(0)
    assert [evidence.number for evidence in cluster.replicas[0].get_evidence()] == [6]
    assert cluster.replicas[0].get_statistics().counters["evidence_corrupt"] == 1


def test_evidence_is_relayed_once() -> None:
    cluster = ByzantineCluster()
    cluster.inject(EvidenceMessage(make_equivocation(5)), 0)
    cluster.inject(EvidenceMessage(make_equivocation(5)), 0)
    cluster.run(500)
    assert [get_rules(cluster, index) for index in HONEST] == [["X1"]] * 3
    relayed = [e for e in cluster.find(0, out.Broadcast) if isinstance(e.message, EvidenceMessage)]
    assert len(relayed) == 1


def test_signed_proposal_digest_verifies_and_equivocation_evidence_is_small() -> None:
    proposal = GROUP.propose(GROUP.child(GROUP.root))
    leader = GROUP.committee.get_leader(1)
    signed = make_signed_proposal_digest(leader, proposal.header, proposal.signature)
    assert signed.has_valid_signature(GROUP.network_id, GROUP.committee, VERIFY)
    assert len(encode_evidence(make_equivocation(5))) < 300


def test_L8b_lane_with_a_proven_fork_stays_excluded_after_a_restart() -> None:
    cluster = ByzantineCluster()
    cluster.inject(EvidenceMessage(make_equivocation(1, SignatureKind.BATCH_HEADER)), 0)
    cluster.run(100)
    for index in HONEST:
        cluster.restart(index)
    for batch in GROUP.chain(BYZANTINE, 2):
        cluster.inject(batch)
    cluster.run(5_000)
    assert [cluster.get_lane(index) for index in HONEST] == [[]] * 3


def test_L8b_lane_without_a_proven_fork_is_included() -> None:
    cluster = ByzantineCluster()
    for batch in GROUP.chain(BYZANTINE, 2):
        cluster.inject(batch)
    cluster.run(5_000)
    assert [len(cluster.get_lane(index)) for index in HONEST] == [2] * 3
