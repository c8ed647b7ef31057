"""Building and verifying proofs about the state at height 1, under a certificate of height 3."""

from dataclasses import replace

import pytest

from sequencer.execution.engine.state_proofs import prove_fee_balance, prove_sequence, prove_state
from sequencer.execution.proofs import build_state_proof_file
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.light import VerifiedState, verify_file, verify_state_proof
from sequencer.protocol.state.state_proof import KeyProof, StateProof
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BALANCE,
    BOB,
    FEE_BALANCE,
    GAMMA,
    GENESIS,
    EngineHarness,
    make_genesis,
    make_leg,
    set_key,
    sign_certificate,
    transfer,
)
from tests.support.errors import raises

HARNESS = EngineHarness()
HARNESS.execute(HARNESS.make_bundle(make_leg(ALPHA, transfer(BOB, 5)), make_leg(GAMMA, set_key("kv/text", b"hello"))))
HARNESS.execute(HARNESS.make_bundle(make_leg(ALPHA, transfer(BOB, 5))))
HARNESS.execute_empty(1)
COMMITMENTS = HARNESS.get_commitments(1)
CERTIFICATE = sign_certificate(COMMITMENTS[-1])
USD_BOB = f"balance/USD/{BOB.hex()}"


def make_file(key_proof: bytes) -> bytes:
    return build_state_proof_file(key_proof, COMMITMENTS, CERTIFICATE)


def verify(data: bytes) -> VerifiedState:
    return verify_state_proof(data, GENESIS, verify_ed25519)


BALANCE_PROOF = make_file(prove_state(HARNESS.engine.state, 1, ALPHA, USD_BOB))


def test_earlier_balance_is_provable_after_it_has_changed() -> None:
    verified = verify(BALANCE_PROOF)
    assert (verified.namespace, verified.key, verified.value) == (ALPHA, USD_BOB, BALANCE + 5)
    assert (verified.height, verified.certified_height) == (1, 3)


def test_sequence_number_and_fee_balance_are_provable() -> None:
    sequence = verify(make_file(prove_sequence(HARNESS.engine.state, 1, ALICE, 0)))
    fee_balance = verify(make_file(prove_fee_balance(HARNESS.engine.state, 1, ALICE)))
    assert (sequence.namespace, sequence.value) == (0, 1)
    assert (fee_balance.namespace, fee_balance.value) == (0, FEE_BALANCE - 1_000)


@pytest.mark.parametrize("change", [1, -1])
def test_forged_value_is_rejected_with_or_without_a_forged_bucket(change: int) -> None:
    proof = StateProof.from_bytes(BALANCE_PROOF)
    forged = BALANCE + 5 + change
    entries = tuple((key, forged if key == USD_BOB else value) for key, value in proof.key_proof.tree.entries)
    forged_value = replace(proof.key_proof, value=forged)
    forged_bucket = replace(forged_value, tree=replace(proof.key_proof.tree, entries=entries))
    for key_proof, check in ((forged_value, "state.value"), (forged_bucket, "state")):
        with raises(VerificationError, check):
            verify(replace(proof, key_proof=key_proof).to_bytes())


def test_proof_that_hides_a_present_key_is_rejected() -> None:
    proof = StateProof.from_bytes(BALANCE_PROOF)
    entries = tuple(entry for entry in proof.key_proof.tree.entries if entry[0] != USD_BOB)
    key_proof = replace(proof.key_proof, value=None, tree=replace(proof.key_proof.tree, entries=entries))
    with raises(VerificationError, "state"):
        verify(replace(proof, key_proof=key_proof).to_bytes())


def test_forged_value_of_an_absent_key_is_rejected() -> None:
    proof = StateProof.from_bytes(make_file(prove_state(HARNESS.engine.state, 1, GAMMA, "kv/none")))
    with raises(VerificationError, "state.value"):
        verify(replace(proof, key_proof=replace(proof.key_proof, value=1)).to_bytes())


def test_state_proof_with_any_corrupted_byte_is_rejected() -> None:
    for offset in range(len(BALANCE_PROOF)):
        corrupted = BALANCE_PROOF[:offset] + bytes([BALANCE_PROOF[offset] ^ 1]) + BALANCE_PROOF[offset + 1 :]
        with pytest.raises(VerificationError):
            verify_file(corrupted, GENESIS, verify_ed25519)


def test_state_proof_from_another_network_is_rejected() -> None:
    with raises(VerificationError, "chain.genesis_hash"):
        verify_state_proof(BALANCE_PROOF, make_genesis(name="other"), verify_ed25519)


def test_verify_file_recognizes_a_state_proof() -> None:
    assert verify_file(BALANCE_PROOF, GENESIS, verify_ed25519) == verify(BALANCE_PROOF)


def test_key_proof_from_another_height_is_rejected() -> None:
    key_proof = prove_state(HARNESS.engine.state, 2, ALPHA, USD_BOB)
    with raises(VerificationError, "state"):
        verify(make_file(key_proof))


def test_key_proof_round_trips() -> None:
    key_proof = prove_state(HARNESS.engine.state, 1, ALPHA, USD_BOB)
    assert KeyProof.from_bytes(key_proof).to_bytes() == key_proof


def test_state_proof_cannot_be_built_from_an_uncertified_chain() -> None:
    with raises(LocalError, "certificate.digest"):
        build_state_proof_file(prove_fee_balance(HARNESS.engine.state, 1, ALICE), COMMITMENTS[:1], CERTIFICATE)
