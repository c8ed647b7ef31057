"""Verify a state proof: what a key of a rollup, or of the system state, held at a height.

Verify that a message between rollups was sent. # A19
"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.crypto.signatures import Verifier
from sequencer.errors import DecodeError, VerificationError
from sequencer.light.chain import verify_chain
from sequencer.state.state_proof import StateProof
from sequencer.types.cross_rollup import CrossRollupMessage
from sequencer.types.genesis import Genesis
from sequencer.types.primitives import Height, RollupId, StateValue, ValidatorIndex
from sequencer.types.proofs import MessageProof


@dataclass(frozen=True, slots=True)
class VerifiedMessage:
    """What a verified message proof proves: it is in the source's outbox, so it was sent for good."""

    message: CrossRollupMessage
    height: Height
    resolved_height: Height
    """Of the source's row at `height`."""
    time_ms: int
    certified_height: Height
    signers: tuple[ValidatorIndex, ...]


def verify_message(data: bytes, genesis: Genesis, verifier: Verifier) -> VerifiedMessage:
    """Return what was sent; raises `VerificationError` naming the step that failed."""
    try:
        proof = MessageProof.from_bytes(data)
    except DecodeError as error:
        raise VerificationError(f"decode: {error}") from None
    if proof.to_bytes() != data:
        raise VerificationError("decode: the message proof is not in canonical form")
    commitment = verify_chain(proof.chain, genesis, verifier)
    if proof.compute_exec_root() != commitment.exec_root:
        raise VerificationError(f"message: is not under the exec root of height {commitment.height}")
    certificate = proof.chain.certificate
    return VerifiedMessage(
        proof.message,
        commitment.height,
        proof.resolved_height,
        commitment.time_ms,
        certificate.height,
        certificate.signers,
    )


@dataclass(frozen=True, slots=True)
class VerifiedState:
    """What a verified state proof proves."""

    namespace: RollupId
    """0 is the system state: sequence/<hex>/<channel>, deposit/<hex>, burned."""
    key: str
    value: StateValue | None
    """None: the key is absent."""
    height: Height
    resolved_height: Height
    """All items of the rollup up to here were decided; below `height` while bundles wait, or for a split rollup."""
    time_ms: int
    certified_height: Height
    signers: tuple[ValidatorIndex, ...]


def verify_state_proof(data: bytes, genesis: Genesis, verifier: Verifier) -> VerifiedState:
    """Return what the proof proves; raises `VerificationError` naming the step that failed."""
    try:
        proof = StateProof.from_bytes(data)
    except DecodeError as error:
        raise VerificationError(f"decode: {error}") from None
    if proof.to_bytes() != data:
        raise VerificationError("decode: the state proof is not in canonical form")
    commitment = verify_chain(proof.chain, genesis, verifier)
    if proof.key_proof.compute_exec_root() != commitment.exec_root:
        raise VerificationError(f"state: the claim is not under the exec root of height {commitment.height}")
    certificate, claim = proof.chain.certificate, proof.key_proof
    return VerifiedState(
        claim.namespace,
        claim.key,
        claim.value,
        commitment.height,
        claim.resolved_height,
        commitment.time_ms,
        certificate.height,
        certificate.signers,
    )
