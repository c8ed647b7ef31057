"""Encoding and verification of consensus votes and quorum certificates."""

from dataclasses import replace

import pytest
from msgspec import structs

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.codec import convert, decode, encode
from sequencer.protocol.errors import DecodeError, PeerError
from sequencer.protocol.signing import (
    SignatureKind,
    compute_signing_bytes,
    decode_signers,
    encode_signers,
)
from tests.support.core.committee import INVALID_SIGNATURE, VERIFY, SigningCommittee, name_digest
from tests.support.errors import raises

VALIDATORS = SigningCommittee()
BLOCK = name_digest("block")
NOTARIZATION = VALIDATORS.certify(VoteKind.NOTARIZE, 3, BLOCK)
CHAIN = bytes(range(32))
DIGEST = bytes(range(32, 64))


def with_signers(*signers: int, signatures: int = 3) -> Certificate:
    """Return the notarization with other signers and a prefix of its signatures."""
    return replace(NOTARIZATION, signer_bitmap=encode_signers(signers), signatures=NOTARIZATION.signatures[:signatures])


def verify(certificate: Certificate | CommitmentCertificate) -> None:
    certificate.verify(VALIDATORS.network_id, VALIDATORS.committee, VERIFY)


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


@pytest.mark.parametrize("signers", [(), (0,), (7,), (8,), (0, 9, 127), tuple(range(128))])
def test_signer_bitmap_round_trips(signers: tuple[int, ...]) -> None:
    assert decode_signers(encode_signers(signers), "signers") == signers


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


def test_G2_resend_flag_is_not_signed() -> None:
    vote = SigningCommittee().vote(0, VoteKind.NULLIFY, 3)
    assert replace(vote, is_resend=True).compute_signing_bytes(CHAIN) == vote.compute_signing_bytes(CHAIN)


@pytest.mark.parametrize("kind", list(VoteKind))
def test_G2_vote_is_signed_under_its_own_kind(kind: VoteKind) -> None:
    vote = Vote(kind, 1, 2, DIGEST, bytes(64))
    assert vote.compute_signing_bytes(CHAIN) == compute_signing_bytes(CHAIN, 1, SignatureKind(kind), 2, DIGEST)
