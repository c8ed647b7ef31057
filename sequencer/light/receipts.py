"""Verify a receipt: what became of a bundle, and where each of its legs stands. # A2 A8

Verify that an item, and each leg of a bundle, stands in a block; decided or not. # A2

Verify where an item of a block stands: among all items, and each of its legs in its rollup. # A2
"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.crypto.signatures import Verifier
from sequencer.errors import DecodeError, VerificationError
from sequencer.light.chain import verify_chain
from sequencer.types.commitment import Commitment
from sequencer.types.genesis import Genesis
from sequencer.types.item import ItemKind
from sequencer.types.leaves import encode_envelope_leaf, encode_leg_leaf
from sequencer.types.outcome import Status
from sequencer.types.primitives import SYSTEM_NAMESPACE, Digest, Height, RollupId, ValidatorIndex
from sequencer.types.proofs import InclusionProof, LegInclusion, NamespaceInclusion, Receipt


def verify_places(
    kind: int, item_id: Digest, envelope: NamespaceInclusion, legs: tuple[LegInclusion, ...], commitment: Commitment
) -> None:
    """Raise `VerificationError` unless item and all its legs stand at the commitment's height."""
    if (kind in (ItemKind.BUNDLE, ItemKind.DELIVER)) != bool(legs):
        raise VerificationError("legs: must be there iff the item is a bundle or a delivery")
    if envelope.namespace != SYSTEM_NAMESPACE:
        raise VerificationError("envelope: is not in namespace 0")
    if envelope.compute_batch_root(encode_envelope_leaf(kind, item_id)) != commitment.batch_root:
        raise VerificationError(f"envelope: is not under the batch root of height {commitment.height}")
    for index, leg in enumerate(legs):
        leaf = encode_leg_leaf(item_id, index, len(legs), leg.leg_digest)
        if leg.inclusion.namespace == SYSTEM_NAMESPACE:
            raise VerificationError(f"legs[{index}]: is in namespace 0")
        if leg.inclusion.compute_batch_root(leaf) != commitment.batch_root:
            raise VerificationError(f"legs[{index}]: is not under the batch root of height {commitment.height}")


@dataclass(frozen=True, slots=True)
class VerifiedInclusion:
    """What a verified inclusion proves; an outcome is not among it."""

    kind: int
    """`ItemKind`; 0 for an item that fails a stateless check."""
    item_id: Digest
    height: Height
    index: int
    """Place among the items of the block."""
    time_ms: int
    rollups: tuple[RollupId, ...]
    """Rollup of each leg, all legs in order; empty unless it is a bundle or a delivery."""
    leg_digests: tuple[Digest, ...]
    leg_positions: tuple[int, ...]
    """Place of each leg in its rollup's list at this height."""
    certified_height: Height
    signers: tuple[ValidatorIndex, ...]


def verify_inclusion(data: bytes, genesis: Genesis, verifier: Verifier) -> VerifiedInclusion:
    """Return what the file proves; raises `VerificationError` naming the step that failed."""
    try:
        proof = InclusionProof.from_bytes(data)
    except DecodeError as error:
        raise VerificationError(f"decode: {error}") from None
    if proof.to_bytes() != data:
        raise VerificationError("decode: the inclusion is not in canonical form")
    commitment = verify_chain(proof.chain, genesis, verifier)
    verify_places(proof.kind, proof.item_id, proof.envelope, proof.legs, commitment)
    return VerifiedInclusion(
        proof.kind,
        proof.item_id,
        commitment.height,
        proof.envelope.leaf_path.index,
        commitment.time_ms,
        tuple(leg.inclusion.namespace for leg in proof.legs),
        tuple(leg.leg_digest for leg in proof.legs),
        tuple(leg.inclusion.leaf_path.index for leg in proof.legs),
        proof.chain.certificate.height,
        proof.chain.certificate.signers,
    )


@dataclass(frozen=True, slots=True)
class VerifiedReceipt:
    """What a verified receipt proves."""

    bundle_id: Digest
    """Of a delivery: the id of its message."""
    status: Status
    """COMMIT or ABORT."""
    reason: str
    height: Height
    """Where the item stands in the log."""
    index: int
    """Place among the items of the block."""
    time_ms: int
    decided_height: Height
    """Where its outcome fell; `height` itself or later."""
    rollups: tuple[RollupId, ...]
    """Rollup of each leg, in order; of a delivery the destination and the source."""
    leg_positions: tuple[int, ...]
    """Place of each leg in its rollup's list at this height."""
    certified_height: Height
    signers: tuple[ValidatorIndex, ...]


def verify_receipt(data: bytes, genesis: Genesis, verifier: Verifier) -> VerifiedReceipt:
    """Return what the receipt proves; raises `VerificationError` naming the step that failed."""
    try:
        receipt = Receipt.from_bytes(data)
    except DecodeError as error:
        raise VerificationError(f"decode: {error}") from None
    if receipt.to_bytes() != data:
        raise VerificationError("decode: the receipt is not in canonical form")
    ordered = verify_chain(receipt.chain, genesis, verifier)
    decided = receipt.chain.commitments[receipt.decided_after]
    if receipt.outcome_path.compute_root(receipt.outcome.to_bytes()) != decided.outcome_root:
        raise VerificationError(f"outcome: is not under the outcome root of height {decided.height}")
    verify_places(receipt.kind, receipt.outcome.bundle_id, receipt.envelope, receipt.legs, ordered)
    return _make_view(receipt, ordered, decided.height)


def _make_view(receipt: Receipt, ordered: Commitment, decided_height: Height) -> VerifiedReceipt:
    return VerifiedReceipt(
        bundle_id=receipt.outcome.bundle_id,
        status=receipt.outcome.status,
        reason=receipt.outcome.reason,
        height=ordered.height,
        index=receipt.envelope.leaf_path.index,
        time_ms=ordered.time_ms,
        decided_height=decided_height,
        rollups=tuple(leg.inclusion.namespace for leg in receipt.legs),
        leg_positions=tuple(leg.inclusion.leaf_path.index for leg in receipt.legs),
        certified_height=receipt.chain.certificate.height,
        signers=receipt.chain.certificate.signers,
    )
