"""Tests that the client rejects a valid proof of something that it did not request."""

from typing import Any
from unittest.mock import AsyncMock

import pytest

from sequencer.api.encoding import to_hex
from sequencer.execution.engine.state_proofs import prove_fee_balance, prove_sequence, prove_state
from sequencer.execution.proofs import build_state_proof_file
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.protocol.items.attestation import RootAttestation
from sequencer.protocol.results.proofs import encode_certificate_file
from sequencer.sdk.client import Client
from sequencer.sdk.connection.transport import Params
from tests.support.core.execution import ALICE, ALPHA, BOB, GENESIS, EngineHarness, sign_certificate
from tests.support.core.external_rollups import DELTA, EXTERNAL_GENESIS, sign_attestation
from tests.support.core.proof_files import PROOF_FIXTURE, make_verdict, verify


@pytest.fixture(autouse=True)
def keep_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    """The fixed proofs come from a network whose directory has never changed."""
    monkeypatch.setattr("sequencer.sdk.client.sync_directory", AsyncMock())


class FixedProofClient(Client):
    """Receives the same proof in response to every call."""

    def __init__(self, proof: bytes) -> None:
        super().__init__("http://unused", EXTERNAL_GENESIS if b"ssq-certificate" in proof else GENESIS)
        self._proof = proof

    async def call(self, method: str, parameters: Params, path: str = "", *, rollup: str | None = None) -> Any:
        return {"proof": to_hex(self._proof)}


def make_cases() -> dict[str, tuple[bytes, dict[str, Any]]]:
    """Return a proof of each format with the request that it answers."""
    harness = EngineHarness()
    commitment, engine, bundle_id = harness.execute().commitment, harness.engine, PROOF_FIXTURE.committed.id
    key_proofs = (
        prove_state(engine.state, 1, ALPHA, "kv/a"),
        prove_sequence(engine.state, 1, ALICE, 0),
        prove_fee_balance(engine.state, 1, ALICE),
    )
    state, sequence, balance = (
        build_state_proof_file(proof, (commitment,), sign_certificate(commitment)) for proof in key_proofs
    )
    return {
        "state": (state, {"kind": "state", "rollup": "alpha", "key": "kv/a", "height": 1}),
        "sequence": (sequence, {"kind": "sequence", "address": ALICE, "nonce_key": 0, "height": 1}),
        "fee_balance": (balance, {"kind": "fee_balance", "address": to_hex(ALICE), "height": 1}),
        "outcome": (PROOF_FIXTURE.receipt(bundle_id), {"kind": "outcome", "id": bundle_id}),
        "inclusion": (PROOF_FIXTURE.inclusion(6), {"kind": "inclusion", "id": bundle_id}),
        "list": (PROOF_FIXTURE.list(0), {"kind": "list", "rollup": "system", "height": 1}),
        "absence": (PROOF_FIXTURE.list(2), {"kind": "list", "rollup": "beta", "height": 1}),
        "verdict": (make_verdict(), {"kind": "verdict", "rollup": "delta", "id": b"b" * 32}),
    }


CASES = make_cases()
OTHER_VALUES = {"rollup": "gamma", "key": "kv/b", "height": 3, "address": BOB, "nonce_key": 1, "id": bytes(32)}


async def get_failed_check(proof: bytes, request: dict[str, Any]) -> str:
    async with FixedProofClient(proof) as client:
        is_state = request["kind"] in ("state", "sequence", "fee_balance")
        with pytest.raises(VerificationError) as caught:
            await (client.get_state_proof if is_state else client.get_proof_file)(**request)
    return caught.value.check


@pytest.mark.parametrize("name", CASES)
async def test_requested_proof_is_accepted(name: str) -> None:
    proof, request = CASES[name]
    async with FixedProofClient(proof) as client:
        assert await client.get_proof_file(**request) == verify(proof)


@pytest.mark.parametrize(
    ("name", "field"), [(name, field) for name in CASES for field in CASES[name][1] if field != "kind"]
)
async def test_proof_that_differs_in_one_parameter_is_rejected(name: str, field: str) -> None:
    proof, request = CASES[name]
    expected = "request.key" if field in ("address", "nonce_key") else f"request.{field}"
    assert await get_failed_check(proof, request | {field: OTHER_VALUES[field]}) == expected


async def test_proof_of_another_kind_is_rejected() -> None:
    assert await get_failed_check(CASES["inclusion"][0], CASES["outcome"][1]) == "request.kind"


async def test_root_attestation_is_rejected_as_a_verdict() -> None:
    attestation = RootAttestation(DELTA, 1, 1, bytes(32), bytes(32))
    proof = encode_certificate_file(sign_attestation(attestation, (0, 1)))
    assert await get_failed_check(proof, CASES["verdict"][1]) == "request.kind"


async def test_state_proof_getter_rejects_other_kinds_of_request() -> None:
    proof, request = CASES["outcome"]
    async with FixedProofClient(proof) as client:
        with pytest.raises(DecodeError) as caught:
            await client.get_state_proof(**request)
    assert caught.value.path == "$.kind"
