"""Verification that a rollup's list of items in a block is complete, or that the block has none for it (A2).

A block's batch root commits to one entry per non-empty namespace, sorted by namespace. Namespace 0 lists every item,
and a rollup's namespace lists the legs that address it. A list proof recomputes one entry from all its leaves. An
absence proof shows the two adjacent entries between which the namespace would appear.
"""

from dataclasses import dataclass

from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import CommitteeSource
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.display import readable
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.leaves import decode_envelope_leaf, decode_leg_leaf
from sequencer.protocol.light.chain import VerifiedBlock, decode_file, describe_block, root_mismatch, verify_chain
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, RollupId
from sequencer.protocol.results.proofs import AbsenceProof, ListProof


@readable("namespace", "height", "item_ids", hidden=["certificate"])
@dataclass(frozen=True, slots=True)
class VerifiedList(VerifiedBlock):
    """The complete, ordered contents of one namespace in a block."""

    namespace: RollupId
    item_ids: tuple[Digest, ...]
    """The item that each leaf belongs to. A bundle with several legs on the rollup appears once per leg."""
    leaves: tuple[bytes, ...]


@readable("namespaces", hidden=["certificate"])
@dataclass(frozen=True, slots=True)
class VerifiedAbsence(VerifiedBlock):
    """Namespaces that have no items in a block."""

    namespaces: tuple[RollupId, ...]
    """In ascending order. Namespace 0 is included if the whole block is empty."""


def verify_list(
    data: bytes, genesis: Genesis, verifier: Verifier, committees: CommitteeSource | None = None
) -> VerifiedList:
    """Verify a list proof file, or raise `VerificationError`."""
    proof = decode_file(ListProof.from_bytes, data)
    commitment = verify_chain(proof.chain, genesis, verifier, committees)
    if proof.compute_batch_root() != commitment.batch_root:
        raise root_mismatch("list", "batch", commitment)
    if proof.namespace == SYSTEM_NAMESPACE:
        item_ids = tuple(decode_file(decode_envelope_leaf, leaf).item_id for leaf in proof.leaves)
    else:
        item_ids = tuple(decode_file(decode_leg_leaf, leaf).bundle_id for leaf in proof.leaves)
    return VerifiedList(*describe_block(proof.chain), proof.namespace, item_ids, proof.leaves)


def verify_not_listed(listed: VerifiedList, item_id: Digest) -> None:
    """Raise `VerificationError` if the list contains the item."""
    if item_id in listed.item_ids:
        position = f"index {listed.item_ids.index(item_id)} of namespace {listed.namespace} at height {listed.height}"
        raise VerificationError(f"absent: 0x{item_id.hex()} is listed at {position}", check="absent")


def verify_absence(
    data: bytes, genesis: Genesis, verifier: Verifier, committees: CommitteeSource | None = None
) -> VerifiedAbsence:
    """Verify an absence proof file, or raise `VerificationError`."""
    proof = decode_file(AbsenceProof.from_bytes, data)
    commitment = verify_chain(proof.chain, genesis, verifier, committees)
    before = proof.before
    after = proof.after
    for name, entry in (("before", before), ("after", after)):
        if entry is not None and entry.compute_batch_root() != commitment.batch_root:
            raise root_mismatch(name, "batch", commitment)
    if not _are_adjacent(proof, commitment):
        raise VerificationError("absence: the block has entries within the claimed gap", check="absence.adjacency")
    absent = tuple(
        namespace
        for namespace in (SYSTEM_NAMESPACE, *(rollup.id for rollup in genesis.rollups))
        if (before is None or before.namespace < namespace) and (after is None or namespace < after.namespace)
    )
    if not absent:
        raise VerificationError("absence: the gap contains no rollup of this network", check="absence.empty_gap")
    return VerifiedAbsence(*describe_block(proof.chain), absent)


def _are_adjacent(proof: AbsenceProof, commitment: Commitment) -> bool:
    """Return whether no entry lies between `before` and `after`. None denotes the start or end of the entries."""
    before = proof.before
    after = proof.after
    if before is None:
        if after is None:
            return commitment.batch_root == compute_root(())
        return after.path.index == 0
    return before.path.index + 1 == (before.path.count if after is None else after.path.index)
