"""Verification of the entries that a data rollup published at one height, used by the SDK's block stream (A23).

A data rollup orders opaque entries, which are published at the height at which their bundle commits. Each height is
verified on its own, so a reader can start or resume anywhere without knowing the bundles that were pending there.
"""

from dataclasses import dataclass

from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.display import readable
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light.chain import root_mismatch
from sequencer.protocol.primitives import Address, Digest, RollupId
from sequencer.protocol.results.data_proof import AbortedBundle, DataProof


@readable("entries")
@dataclass(frozen=True, slots=True)
class Publication:
    """The entries of one committed data leg."""

    bundle_id: Digest
    leg_index: int
    signer: Address
    """The account that signed the leg. Any account may publish, so a rollup may want to filter by it."""
    entries: tuple[bytes, ...]


def verify_data(
    proof: DataProof, rollup: RollupId, commitment: Commitment, network_id: Digest
) -> tuple[Publication, ...]:
    """Return the rollup's publications under a trusted commitment, in order, or raise `VerificationError`."""
    if proof.roots.namespace != rollup:
        raise VerificationError(f"data: is for rollup {proof.roots.namespace}, not {rollup}", check="data.rollup")
    if proof.path.compute_root(proof.roots.to_bytes()) != commitment.exec_root:
        raise root_mismatch("data.roots", "exec", commitment)
    receipts: list[bytes] = []
    publications: list[Publication] = []
    for bundle in proof.bundles:
        if isinstance(bundle, AbortedBundle):
            receipts += [_encode_receipt(bundle.id, index, Status.ABORT) for index in bundle.leg_indices]
            continue
        bundle_id = bundle.compute_id(network_id)
        for index, leg in enumerate(bundle.legs):
            if isinstance(leg, Leg):
                receipts.append(_encode_receipt(bundle_id, index, Status.COMMIT))
                if leg.entries:
                    publications.append(Publication(bundle_id, index, leg.signer, leg.entries))
    if compute_root(receipts) != proof.roots.receipt_root:
        raise root_mismatch("data.bundles", "receipt", commitment)
    return tuple(publications)


def _encode_receipt(bundle_id: Digest, leg_index: int, status: Status) -> bytes:
    """Return a leaf under the receipt root. A data leg has no outputs."""
    return encode((bundle_id, leg_index, status, ()))
