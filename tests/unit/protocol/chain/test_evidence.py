"""Detection, encoding and verification of evidence against validators."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from sequencer.ordering.consensus.voting_rules import Accept, check_cut
from sequencer.protocol.chain.batch import BatchHeader, compute_payload_hash
from sequencer.protocol.chain.block import BlockHeader, is_valid_cut
from sequencer.protocol.chain.evidence import (
    Evidence,
    EvidenceKind,
    InvalidBatch,
    InvalidProposal,
    SignedDigest,
    decode_evidence,
    encode_evidence,
    find_equivocation,
)
from sequencer.protocol.codec import decode, decode_untyped, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.protocol.primitives import Tip
from sequencer.protocol.signing import SignatureKind
from tests.support.core.committee import INVALID_SIGNATURE, VERIFY, SigningCommittee, name_digest
from tests.support.errors import raises

VALIDATORS = SigningCommittee()
A, B = sorted((name_digest("a"), name_digest("b")))
NOTARIZE = SignatureKind.NOTARIZE
NULLIFY = SignatureKind.NULLIFY
FINALIZE = SignatureKind.FINALIZE
PAIRS = [
    (EvidenceKind.DOUBLE_NOTARIZE, NOTARIZE, A, NOTARIZE, B),
    (EvidenceKind.DOUBLE_FINALIZE, FINALIZE, A, FINALIZE, B),
    (EvidenceKind.NULLIFY_AND_FINALIZE, NULLIFY, ZERO_DIGEST, FINALIZE, A),
    (EvidenceKind.DOUBLE_PROPOSAL, SignatureKind.PROPOSAL, A, SignatureKind.PROPOSAL, B),
    (EvidenceKind.DOUBLE_BATCH, SignatureKind.BATCH_HEADER, A, SignatureKind.BATCH_HEADER, B),
    (EvidenceKind.DOUBLE_COMMITMENT, SignatureKind.COMMITMENT, A, SignatureKind.COMMITMENT, B),
]


def sign_digest(kind: SignatureKind, digest: bytes, signer: int = 1, number: int = 7) -> SignedDigest:
    return SignedDigest(kind, 0, signer, number, digest, VALIDATORS.sign(signer, kind, number, digest))


def make_invalid_proposal(position: int = 9) -> InvalidProposal:
    """Return a proposal that advances lane 0 from 1 to `position`; at most 5 is allowed."""
    parent = replace(VALIDATORS.root, cut=(Tip(1, A), *VALIDATORS.root.cut[1:]))
    header = VALIDATORS.child(parent, cut=(Tip(position, B), *parent.cut[1:]))
    leader = VALIDATORS.committee.get_leader(header.view)
    return InvalidProposal(leader, header, VALIDATORS.propose(header).signature, parent)


def make_invalid_batch(declared_bytes: int = 5, payload: bytes = b"four", lane: int = 2) -> InvalidBatch:
    header = BatchHeader(0, lane, 3, A, compute_payload_hash(payload), declared_bytes, 1)
    signature = VALIDATORS.sign(lane, SignatureKind.BATCH_HEADER, 3, header.digest)
    return InvalidBatch(
        header, signature, b"" if declared_bytes > VALIDATORS.genesis.parameters.max_batch_bytes else payload
    )


def make_equivocation(kind: EvidenceKind = EvidenceKind.DOUBLE_NOTARIZE) -> Evidence:
    _, one, first, other, second = PAIRS[kind - 1]
    found = find_equivocation(sign_digest(one, first), sign_digest(other, second))
    assert found is not None
    return found


ALL_EVIDENCE: list[Evidence] = [
    *(make_equivocation(pair[0]) for pair in PAIRS),
    make_invalid_proposal(),
    make_invalid_batch(),
    make_invalid_batch(300_000),
]
EVIDENCE_NAMES = ["X1", "X2", "X3", "X4", "X5", "X6", "X7 proposal", "X7 size", "X7 too large"]


@pytest.mark.parametrize(("kind", "one", "first", "other", "second"), PAIRS, ids=[pair[0].rule for pair in PAIRS])
def test_X1_X2_X3_X4_X5_X6_conflicting_pair_is_detected_in_either_order(
    kind: EvidenceKind, one: SignatureKind, first: bytes, other: SignatureKind, second: bytes
) -> None:
    forward = find_equivocation(sign_digest(one, first), sign_digest(other, second))
    assert forward is not None
    assert forward == find_equivocation(sign_digest(other, second), sign_digest(one, first))
    assert (forward.kind, forward.signer, forward.number) == (kind, 1, 7)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (sign_digest(NOTARIZE, A), sign_digest(NOTARIZE, A)),
        (sign_digest(NOTARIZE, A), sign_digest(NULLIFY, ZERO_DIGEST)),
        (sign_digest(NOTARIZE, A), sign_digest(FINALIZE, B)),
        (sign_digest(NULLIFY, ZERO_DIGEST), sign_digest(NULLIFY, ZERO_DIGEST)),
        (sign_digest(NOTARIZE, A), sign_digest(NOTARIZE, B, number=8)),
        (sign_digest(NOTARIZE, A), sign_digest(NOTARIZE, B, signer=2)),
        (sign_digest(SignatureKind.PROPOSAL, A), sign_digest(NOTARIZE, B)),
        (sign_digest(SignatureKind.BATCH_HEADER, A), sign_digest(SignatureKind.COMMITMENT, B)),
    ],
    ids=[
        "same",
        "notarize+nullify",
        "notarize+finalize",
        "nullify twice",
        "other view",
        "other signer",
        "proposal+vote",
        "batch+commitment",
    ],
)
def test_signatures_of_an_honest_validator_are_not_an_equivocation(one: SignedDigest, other: SignedDigest) -> None:
    assert find_equivocation(one, other) is None


@pytest.mark.parametrize("evidence", ALL_EVIDENCE, ids=EVIDENCE_NAMES)
def test_evidence_round_trips_and_verifies(evidence: Evidence) -> None:
    decoded = decode_evidence(encode_evidence(evidence))
    decoded.verify(VALIDATORS.genesis, VERIFY)
    assert decoded == evidence


@pytest.mark.parametrize("evidence", ALL_EVIDENCE, ids=EVIDENCE_NAMES)
def test_evidence_with_any_corrupted_byte_is_rejected(evidence: Evidence) -> None:
    data = encode_evidence(evidence)
    for offset in range(len(data)):
        for bit in (1, 128):
            changed = bytearray(data)
            changed[offset] ^= bit
            with pytest.raises((DecodeError, VerificationError)):
                decode_evidence(bytes(changed)).verify(VALIDATORS.genesis, VERIFY)


@pytest.mark.parametrize("evidence", ALL_EVIDENCE, ids=EVIDENCE_NAMES)
def test_evidence_from_another_network_is_rejected(evidence: Evidence) -> None:
    with pytest.raises(VerificationError):
        evidence.verify(replace(VALIDATORS.genesis, name="other"), VERIFY)


def accuse_with_a_forged_signature() -> Evidence:
    found = find_equivocation(sign_digest(NOTARIZE, A), replace(sign_digest(NOTARIZE, B), signature=INVALID_SIGNATURE))
    assert found is not None
    return found


def accuse_with_another_validators_signature() -> Evidence:
    found = find_equivocation(sign_digest(NOTARIZE, A, 1), replace(sign_digest(NOTARIZE, B, 2), signer=1))
    assert found is not None
    return found


def accuse_with_a_tampered_payload() -> Evidence:
    return replace(make_invalid_batch(4), payload=b"five!")


FORGERIES: list[tuple[Callable[[], Evidence], str]] = [
    (accuse_with_a_forged_signature, "signatures[1]"),
    (accuse_with_another_validators_signature, "signatures[1]"),
    (lambda: make_invalid_proposal(5), "no_offence"),
    (lambda: replace(make_invalid_proposal(), parent=VALIDATORS.root), "parent"),
    (lambda: replace(make_invalid_proposal(), signature=INVALID_SIGNATURE), "signatures[0]"),
    (lambda: replace(make_invalid_proposal(), signer=9), "signer"),
    (lambda: make_invalid_batch(4), "no_offence"),
    (accuse_with_a_tampered_payload, "payload_hash"),
    (lambda: replace(make_invalid_batch(300_000), payload=b"four"), "redundant_payload"),
    (lambda: replace(make_invalid_batch(), signature=INVALID_SIGNATURE), "signatures[0]"),
    (lambda: make_invalid_batch(5, bytes(300_000)), "payload_size"),
]


@pytest.mark.parametrize(("accuse", "check"), FORGERIES, ids=[check for _, check in FORGERIES])
def test_X1_forged_evidence_is_rejected(accuse: Callable[[], Evidence], check: str) -> None:
    with raises(VerificationError, f"evidence.{check}"):
        accuse().verify(VALIDATORS.genesis, VERIFY)


@pytest.mark.parametrize(
    ("value", "path"),
    [
        (("ssq-evidence-1",), "evidence"),
        (("ssq-evidence-2", 1, 0), "evidence.format"),
        (("ssq-evidence-1", 0, 0), "evidence.kind"),
        (("ssq-evidence-1", 8, 0), "evidence.kind"),
        (("ssq-evidence-1", 1, 0, 70_000, 7, (A, INVALID_SIGNATURE), (B, INVALID_SIGNATURE)), "evidence.signer"),
        (("ssq-evidence-1", 1, 0, 1, 7, (B, INVALID_SIGNATURE), (A, INVALID_SIGNATURE)), "evidence.second.digest"),
        (("ssq-evidence-1", 1, 0, 1, 7, (A, INVALID_SIGNATURE), (A, INVALID_SIGNATURE)), "evidence.second.digest"),
        (("ssq-evidence-1", 3, 0, 1, 7, (A, INVALID_SIGNATURE), (B, INVALID_SIGNATURE)), "evidence.first.digest"),
        (("ssq-evidence-1", 1, 0, 1, 7, (A, INVALID_SIGNATURE), (B, INVALID_SIGNATURE), 0), "evidence"),
        (("ssq-evidence-1", 7, 2), "evidence.object"),
    ],
)
def test_malformed_evidence_is_rejected_at_the_invalid_field(value: tuple[object, ...], path: str) -> None:
    with raises(DecodeError, path):
        decode_evidence(encode(value))


def test_X3_signed_nullify_with_a_block_digest_is_rejected() -> None:
    """Otherwise an honest node could build evidence from it that its peers cannot decode."""
    with raises(DecodeError, "signed.digest"):
        decode(encode(sign_digest(NULLIFY, A)), SignedDigest, "signed")


def test_evidence_relabelled_as_another_offence_is_rejected() -> None:
    value = decode_untyped(encode_evidence(make_equivocation()), "evidence")
    assert isinstance(value, tuple)
    for kind in (2, 4, 5, 6):
        with raises(VerificationError, "evidence.signatures[0]"):
            decode_evidence(encode((value[0], kind, *value[2:]))).verify(VALIDATORS.genesis, VERIFY)


@pytest.mark.parametrize("position", range(12))
@pytest.mark.parametrize("digest", [A, B])
def test_V5_X7_evidence_and_voting_rules_agree_on_cut_validity(position: int, digest: bytes) -> None:
    parent: BlockHeader = replace(VALIDATORS.root, cut=(Tip(4, A), *VALIDATORS.root.cut[1:]))
    cut = (Tip(position, digest), *parent.cut[1:])
    assert is_valid_cut(cut, parent.cut, 4) is isinstance(check_cut(cut, parent.cut, 4), Accept)
