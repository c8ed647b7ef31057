"""Encoding and verification of the attestations and votes of executors."""

from dataclasses import replace

import pytest

from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.errors import DecodeError, LocalError, PeerError
from sequencer.protocol.items.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorVote,
    HeartbeatAttestation,
    ListDifference,
    RootAttestation,
    Verdict,
    attestation_from_fields,
    compute_assumption,
    compute_attestation_signing_bytes,
    make_executor_certificate,
)
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Rejection, Status
from tests.support.core.executors import list_verdicts, make_list
from tests.support.core.external_rollups import DELTA, EXECUTOR_SIGNERS, EXTERNAL_GENESIS
from tests.support.errors import raises

YES = BundleVerdict(DELTA, bytes(32), Verdict.YES, "", ((0, "amount", 5), (1, "out", 0)), b"a" * 32)
NO = BundleVerdict(DELTA, bytes(32), Verdict.NO, "TOO_LOW@legs[15].conditions[63]", (), b"a" * 32)
HEARTBEAT = HeartbeatAttestation(DELTA, 7)
ROOT = RootAttestation(DELTA, 7, 6, b"s" * 32, b"r" * 32)
ATTESTATIONS = (make_list(YES), make_list(NO), HEARTBEAT, ROOT)


def sign(attestation: Attestation, executor: int, signer: Ed25519Signer | None = None) -> ExecutorVote:
    """Return the vote of one of delta's executors."""
    message = compute_attestation_signing_bytes(EXTERNAL_GENESIS.network_id, attestation)
    return ExecutorVote(attestation, executor, (signer or EXECUTOR_SIGNERS[executor]).sign(message))


@pytest.mark.parametrize("attestation", ATTESTATIONS)
def test_A9_vote_round_trips_and_verifies(attestation: Attestation) -> None:
    vote = sign(attestation, 1)
    found = decode(encode(vote), ExecutorVote, "vote")
    found.verify(EXTERNAL_GENESIS, verify_ed25519)
    assert found == vote


@pytest.mark.parametrize(
    ("vote", "check"),
    [
        (sign(HEARTBEAT, 0, EXECUTOR_SIGNERS[1]), "vote.signature"),
        (replace(sign(HEARTBEAT, 0), executor=1), "vote.signature"),
        (replace(sign(HEARTBEAT, 0), attestation=HeartbeatAttestation(DELTA, 8)), "vote.signature"),
        (replace(sign(HEARTBEAT, 0), executor=3), "vote.executor"),
        (sign(HeartbeatAttestation(1, 7), 0), "vote.rollup"),
        (sign(HeartbeatAttestation(9, 7), 0), "vote.rollup"),
    ],
)
def test_A9_vote_with_wrong_key_signer_or_rollup_is_rejected(vote: ExecutorVote, check: str) -> None:
    with raises(PeerError, check):
        vote.verify(EXTERNAL_GENESIS, verify_ed25519)


@pytest.mark.parametrize(
    ("attestation", "path"),
    [
        (make_list(replace(YES, reason="X@legs[0]")), "s.verdicts[0].reason"),
        (make_list(replace(NO, reason="")), "s.verdicts[0].reason"),
        (make_list(replace(NO, reason="lower@legs[0]")), "s.verdicts[0].reason"),
        (make_list(replace(NO, reason="X@" + "l" * 127)), "s.verdicts[0].reason"),
        (make_list(replace(NO, outputs=YES.outputs)), "s.verdicts[0].outputs"),
        (make_list(replace(YES, outputs=YES.outputs[::-1])), "s.verdicts[0].outputs"),
        (make_list(replace(YES, outputs=((0, "a", 1), (0, "a", 2)))), "s.verdicts[0].outputs"),
        (make_list(replace(YES, outputs=((16, "a", 1),))), "s.verdicts[0].outputs[0][0]"),
        (make_list(replace(YES, outputs=((0, "A", 1),))), "s.verdicts[0].outputs[0][1]"),
        (make_list(YES, NO), "s.verdicts"),
        (replace(make_list(YES), rollup=9), "s.verdicts"),
        (replace(ROOT, resolved_height=8), "s.resolved_height"),
    ],
)
def test_malformed_attestation_is_rejected_at_the_invalid_field(attestation: Attestation, path: str) -> None:
    with raises(DecodeError, path):
        attestation_from_fields(attestation.KIND, attestation.to_fields(), "s")


def test_digest_covers_the_kind_and_fields() -> None:
    changed = (
        make_list(replace(YES, assumption=bytes(32))),
        make_list(YES, revision=1),
        replace(ROOT, resolved_height=5),
    )
    assert len({attestation.digest for attestation in (*ATTESTATIONS, *changed)}) == 7


def test_assumption_depends_on_its_contents_but_not_their_order() -> None:
    outcomes = [(b"b" * 32, Status.COMMIT, b"c" * 32), (b"a" * 32, Status.ABORT, b"c" * 32)]
    inputs = [(1, "out", 2), (0, "out", 1)]
    assumption = compute_assumption(outcomes, inputs)
    assert assumption == compute_assumption(outcomes[::-1], inputs[::-1])
    others = [
        compute_assumption([(b"b" * 32, Status.ABORT, b"c" * 32), outcomes[1]], inputs),
        compute_assumption([(b"b" * 32, Status.COMMIT, b"d" * 32), outcomes[1]], inputs),
        compute_assumption(outcomes[:1], inputs),
        compute_assumption(outcomes, inputs[:1]),
        compute_assumption((), ()),
    ]
    assert len({assumption, *others}) == 6


def test_certificate_sorts_its_signers() -> None:
    certificate = make_executor_certificate([sign(ROOT, 2), sign(ROOT, 0)])
    assert (certificate.signers, certificate.signatures[1]) == ((0, 2), sign(ROOT, 2).signature)


@pytest.mark.parametrize(
    "votes", [[], [sign(ROOT, 0), sign(HEARTBEAT, 1)], [sign(make_list(YES), 0), sign(make_list(NO), 1)]]
)
def test_certificate_requires_votes_that_have_something_in_common(votes: list[ExecutorVote]) -> None:
    with pytest.raises(LocalError):
        make_executor_certificate(votes)


def make_different_lists() -> list[ExecutorVote]:
    """Return two executors' lists that have `YES` and one other verdict in common."""
    shared = replace(NO, bundle_id=b"s" * 32)
    first = make_list(YES, shared, replace(NO, bundle_id=b"t" * 32), revision=3)
    second = make_list(replace(YES, bundle_id=b"t" * 32), shared, YES)
    return [sign(first, 0), sign(second, 2)]


def test_A9_different_lists_certify_their_common_verdicts_and_each_one_alone() -> None:
    certificate = make_executor_certificate(make_different_lists())
    assert [verdict.bundle_id for verdict in certificate.verdicts] == [YES.bundle_id, b"s" * 32]
    assert check_item(certificate.item_bytes, EXTERNAL_GENESIS.item_rules, verify_ed25519) == certificate
    single = certificate.select([YES.bundle_id])
    assert single.verdicts == (YES,)
    assert check_item(single.item_bytes, EXTERNAL_GENESIS.item_rules, verify_ed25519) == single


def test_A9_verdict_that_only_one_signer_has_listed_cannot_be_certified() -> None:
    votes = make_different_lists()
    certificate = make_executor_certificate(votes)
    forged = replace(
        certificate,
        attestation=make_list(*list_verdicts([votes[0].attestation])),
        differences=(ListDifference(3, ()), certificate.differences[1]),
    )
    rejection = check_item(forged.item_bytes, EXTERNAL_GENESIS.item_rules, verify_ed25519)
    assert isinstance(rejection, Rejection)
    assert rejection.path == "item.signatures[1]"
