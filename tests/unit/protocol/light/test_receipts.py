"""Building and verifying receipts. `ProofFixture` describes the blocks."""

from dataclasses import replace

import pytest

from sequencer.execution.proofs import build_receipt
from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import verify_file, verify_receipt
from sequencer.protocol.light.chain import verify_chain
from sequencer.protocol.light.receipts import VerifiedReceipt
from sequencer.protocol.results.proofs import Receipt
from tests.support.core.execution import (
    ALPHA,
    BOB,
    GAMMA,
    GENESIS,
    EngineHarness,
    make_genesis,
    make_leg,
    set_key,
    sign_certificate,
    transfer,
)
from tests.support.core.proof_files import LEG, PROOF_FIXTURE
from tests.support.errors import raises

RECEIPT = PROOF_FIXTURE.receipt(PROOF_FIXTURE.committed.id)
ABORT_RECEIPT = build_receipt(
    PROOF_FIXTURE.block, (), sign_certificate(PROOF_FIXTURE.block.commitment), PROOF_FIXTURE.aborted.id
)


def verify(data: bytes) -> VerifiedReceipt:
    return verify_receipt(data, GENESIS, verify_ed25519)


def test_A8_commit_receipt_proves_the_outcome_and_every_leg_position() -> None:
    verified = verify(RECEIPT)
    assert (verified.bundle_id, verified.status, verified.reason) == (PROOF_FIXTURE.committed.id, Status.COMMIT, "")
    assert (verified.height, verified.index, verified.certified_height) == (1, 6, 3)
    assert (verified.rollups, verified.leg_positions) == ((ALPHA, GAMMA, ALPHA), (5, 0, 6))
    assert verified.signers == (0, 1, 2)


def test_A8_abort_receipt_proves_the_reason() -> None:
    verified = verify(PROOF_FIXTURE.receipt(PROOF_FIXTURE.aborted.id))
    assert (verified.status, verified.reason) == (Status.ABORT, "NO:gamma:TOO_LOW@legs[1].conditions[0]")


def test_verify_file_recognizes_a_receipt() -> None:
    assert verify_file(RECEIPT, GENESIS, verify_ed25519) == verify(RECEIPT)


@pytest.mark.parametrize("bit", [0x01, 0x80])
@pytest.mark.parametrize("receipt", [RECEIPT, ABORT_RECEIPT], ids=["chain-of-three", "certified-itself"])
def test_receipt_with_any_corrupted_byte_is_rejected(receipt: bytes, bit: int) -> None:
    for offset in range(len(receipt)):
        corrupted = receipt[:offset] + bytes([receipt[offset] ^ bit]) + receipt[offset + 1 :]
        with pytest.raises(VerificationError):
            verify_file(corrupted, GENESIS, verify_ed25519)


@pytest.mark.parametrize("corrupted", [b"", b"\x00", RECEIPT[:-1], RECEIPT + b"\x00", b"\xdd" * 100])
def test_truncated_extended_or_garbage_file_is_rejected(corrupted: bytes) -> None:
    with pytest.raises(VerificationError):
        verify_file(corrupted, GENESIS, verify_ed25519)


def test_receipt_from_another_network_is_rejected() -> None:
    with raises(VerificationError, "chain.genesis_hash"):
        verify_receipt(RECEIPT, make_genesis(name="other"), verify_ed25519)


@pytest.mark.parametrize(
    ("signers", "check"),
    [
        ((0, 1), "certificate.quorum"),
        ((), "certificate.quorum"),
        ((0, 1, 1), "certificate.signature_count"),
        ((2, 1, 0), "certificate.signature"),
    ],
)
def test_too_few_duplicate_or_unordered_signatures_are_rejected(signers: tuple[int, ...], check: str) -> None:
    certificate = sign_certificate(PROOF_FIXTURE.block.commitment, signers)
    with raises(VerificationError, check):
        verify_chain(CertifiedChain((PROOF_FIXTURE.block.commitment,), certificate), GENESIS, verify_ed25519)


def test_duplicate_signature_is_rejected_when_decoding() -> None:
    receipt = Receipt.from_bytes(ABORT_RECEIPT)
    certificate = sign_certificate(PROOF_FIXTURE.block.commitment, (0, 1, 1))
    forged = replace(receipt, chain=replace(receipt.chain, certificate=certificate))
    with raises(VerificationError, "proof.chain.certificate.signatures"):
        verify(forged.to_bytes())


def test_invalid_signature_is_rejected_even_beside_a_valid_quorum() -> None:
    certificate = sign_certificate(PROOF_FIXTURE.block.commitment, (0, 1, 2, 3))
    wrong = replace(certificate, signatures=(*certificate.signatures[:3], certificate.signatures[0]))
    receipt = build_receipt(PROOF_FIXTURE.block, (), wrong, PROOF_FIXTURE.committed.id)
    with raises(VerificationError, "certificate.signature"):
        verify(receipt)


def test_A1_A2_receipt_with_reordered_legs_is_rejected() -> None:
    receipt = Receipt.from_bytes(RECEIPT)
    with raises(VerificationError, "legs[0]"):
        verify(replace(receipt, legs=tuple(reversed(receipt.legs))).to_bytes())


def test_receipt_of_a_repeated_bundle_points_to_the_admitted_copy() -> None:
    harness = EngineHarness()
    first = harness.make_bundle(LEG)
    second = harness.make_bundle(make_leg(ALPHA, transfer(BOB, 1)), make_leg(GAMMA, set_key("kv/m")))
    block = harness.execute(second, first, second, second)
    assert [result.reason for result in block.results] == ["SEQUENCE_GAP", "", "", "SEQUENCE_USED"]
    verified = verify(build_receipt(block, (), sign_certificate(block.commitment), second.id))
    assert (verified.index, verified.leg_positions) == (2, (2, 1))


def test_receipt_cannot_be_built_for_an_unknown_bundle_or_a_broken_chain() -> None:
    with raises(LocalError, "receipt.admitted"):
        PROOF_FIXTURE.receipt(bytes(32))
    with raises(LocalError, "chain.parent"):
        build_receipt(
            PROOF_FIXTURE.block, PROOF_FIXTURE.later[1:], PROOF_FIXTURE.certificate, PROOF_FIXTURE.committed.id
        )
    with raises(LocalError, "certificate.digest"):
        build_receipt(
            PROOF_FIXTURE.block, PROOF_FIXTURE.later[:1], PROOF_FIXTURE.certificate, PROOF_FIXTURE.committed.id
        )
