"""Encoding and verification of consensus votes and quorum certificates."""

from __future__ import annotations

from dataclasses import replace

import pytest
from msgspec import structs

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.codec import convert, decode, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import DecodeError, PeerError
from sequencer.protocol.signing import decode_signers, encode_signers
from tests.support.core.committee import INVALID_SIGNATURE, VERIFY, SigningCommittee, name_digest
from tests.support.errors import raises

VALIDATORS = SigningCommittee()
BLOCK = name_digest("block")
NOTARIZATION = VALIDATORS.certify(VoteKind.NOTARIZE, 3, BLOCK)
COMMITMENT = VALIDATORS.commitment_certificate(9, BLOCK)


def with_signers(*signers: int, signatures: int = 3) -> Certificate:
    """Return the notarization with other signers and a prefix of its signatures."""
    return replace(NOTARIZATION, signer_bitmap=encode_signers(signers), signatures=NOTARIZATION.signatures[:signatures])


def verify(certificate: Certificate | CommitmentCertificate) -> None:
    certificate.verify(VALIDATORS.chain_id, VALIDATORS.committee, VERIFY)


@pytest.mark.parametrize("kind", list(VoteKind))
def test_I7_certificate_of_a_quorum_verifies(kind: VoteKind) -> None:
    verify(VALIDATORS.certify(kind, 3, ZERO_DIGEST if kind is VoteKind.NULLIFY else BLOCK))


def test_I7_certificate_of_all_validators_verifies() -> None:
    verify(VALIDATORS.certify(VoteKind.NOTARIZE, 3, BLOCK, (0, 1, 2, 3)))


@pytest.mark.parametrize(
    ("certificate", "check"),
    [
        pytest.param(replace(NOTARIZATION, epoch=1), "epoch", id="epoch"),
        pytest.param(replace(NOTARIZATION, view=4), "signature", id="view"),
        pytest.param(replace(NOTARIZATION, digest=name_digest("other")), "signature", id="digest"),
        pytest.param(replace(NOTARIZATION, kind=VoteKind.FINALIZE), "signature", id="kind"),
        pytest.param(with_signers(0, 1), "signature_count", id="extra signature"),
        pytest.param(with_signers(0, 1, signatures=2), "quorum", id="two signers"),
        pytest.param(with_signers(signatures=0), "quorum", id="no signers"),
        pytest.param(VALIDATORS.certify(VoteKind.NOTARIZE, 3, BLOCK, (0, 1, 1)), "signature_count", id="signer twice"),
        pytest.param(VALIDATORS.certify(VoteKind.NOTARIZE, 3, BLOCK, (0, 2, 1)), "signature", id="unsorted"),
        pytest.param(with_signers(0, 1, 4), "signer", id="unknown signer"),
        pytest.param(with_signers(0, 1, 3), "signature", id="other signer"),
        pytest.param(
            replace(NOTARIZATION, signatures=(*NOTARIZATION.signatures[:2], INVALID_SIGNATURE)),
            "signature",
            id="forged",
        ),
    ],
)
def test_C2_certificate_with_one_invalid_field_is_rejected(certificate: Certificate, check: str) -> None:
    with raises(PeerError, f"certificate.{check}"):
        verify(certificate)


@pytest.mark.parametrize("field", ["height", "digest", "epoch"])
def test_E2_commitment_certificate_with_one_changed_field_is_rejected(field: str) -> None:
    value = {"height": 8, "digest": name_digest("other"), "epoch": 1}[field]
    with pytest.raises(PeerError):
        verify(replace(COMMITMENT, **{field: value}))  # type: ignore[arg-type] # one of three fields, each of its type


def test_E2_commitment_certificate_of_a_quorum_verifies() -> None:
    verify(COMMITMENT)


def test_G1_certificate_of_most_signers_but_too_little_power_is_rejected() -> None:
    group = SigningCommittee(
        replace(
            VALIDATORS.genesis,
            validators=tuple(
                replace(v, power=10 if index == 3 else 1) for index, v in enumerate(VALIDATORS.genesis.validators)
            ),
        )
    )
    with raises(PeerError, "certificate.quorum"):
        group.certify(VoteKind.NOTARIZE, 3, BLOCK).verify(group.chain_id, group.committee, VERIFY)


@pytest.mark.parametrize("signers", [(), (0,), (7,), (8,), (0, 9, 127), tuple(range(128))])
def test_signer_bitmap_round_trips(signers: tuple[int, ...]) -> None:
    assert decode_signers(encode_signers(signers), "signers") == signers


def test_signer_bitmap_with_a_trailing_zero_byte_is_rejected() -> None:
    with raises(DecodeError, "signers"):
        decode_signers(b"\x07\x00", "signers")


VALUES = [
    NOTARIZATION,
    VALIDATORS.vote(1, VoteKind.FINALIZE, 2, BLOCK),
    replace(VALIDATORS.vote(1, VoteKind.NULLIFY, 4), is_resend=True, entry_certificate=NOTARIZATION),
    VALIDATORS.propose(VALIDATORS.child(VALIDATORS.root), NOTARIZATION),
]


@pytest.mark.parametrize("value", VALUES, ids=lambda value: type(value).__name__)
def test_consensus_object_round_trips(value: Certificate | Vote | Proposal) -> None:
    assert decode(encode(value), type(value), "v") == value


@pytest.mark.parametrize("value", VALUES, ids=lambda value: type(value).__name__)
def test_object_with_an_extra_or_missing_field_is_rejected(value: Certificate | Vote | Proposal) -> None:
    array = structs.astuple(value)
    for wrong in ((*array, 0), array[:-1]):
        with pytest.raises(DecodeError):
            decode(encode(wrong), type(value), "v")


@pytest.mark.parametrize("kind", [0, 1, 5, 6])
def test_vote_of_unknown_kind_is_rejected(kind: int) -> None:
    array = (kind, *structs.astuple(VALIDATORS.vote(0, VoteKind.NOTARIZE, 1, BLOCK))[1:])
    with raises(DecodeError, "vote.kind"):
        convert(array, Vote, "vote")


def test_nullify_vote_with_a_block_digest_is_rejected() -> None:
    with raises(DecodeError, "vote.digest"):
        convert(VALIDATORS.vote(0, VoteKind.NULLIFY, 1, BLOCK), Vote, "vote")


def test_nullification_with_a_block_digest_is_rejected() -> None:
    with raises(DecodeError, "c.digest"):
        convert(VALIDATORS.certify(VoteKind.NULLIFY, 1, BLOCK), Certificate, "c")


def test_F3_entry_certificate_in_a_notarize_vote_is_rejected() -> None:
    vote = replace(VALIDATORS.vote(0, VoteKind.NOTARIZE, 1, BLOCK), entry_certificate=NOTARIZATION)
    with raises(DecodeError, "vote.entry_certificate"):
        convert(vote, Vote, "vote")
