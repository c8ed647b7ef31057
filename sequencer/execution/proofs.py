"""Build the files that prove what a height holds: an item, a whole list, nothing, a message, a certificate.

As receipts, they join what execution gave with a certificate of the height or of a later one.
`later` always means the commitments of the heights after `executed` up to the certified one.

Join what execution gave with a certificate into proofs that a stranger can check offline.

`light` verifies what is built here and shares no code with it but the formats.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from sequencer.codec import MAX_ARRAY_LENGTH, decode
from sequencer.crypto.merkle import MerkleTree
from sequencer.errors import LocalError
from sequencer.execution.engine.commitments import compute_namespace_entries
from sequencer.state.state_proof import KeyProof, StateProof
from sequencer.types.commitment import CertifiedChain, Commitment, CommitmentCertificate
from sequencer.types.cross_rollup import MessageDelivery
from sequencer.types.executed import ExecutedBlock
from sequencer.types.leaves import MerklePath, decode_leg_leaf, get_envelope_kind
from sequencer.types.outcome import Status
from sequencer.types.primitives import SYSTEM_NAMESPACE, Digest, RollupId
from sequencer.types.proofs import (
    MAX_PROOF_FILE_BYTES,
    AbsenceProof,
    InclusionProof,
    LegInclusion,
    ListProof,
    MessageProof,
    NamespaceEntryProof,
    NamespaceInclusion,
    Receipt,
)


def build_receipt(
    executed: ExecutedBlock,
    later: Sequence[Commitment],
    certificate: CommitmentCertificate,
    bundle_id: Digest,
    decided: ExecutedBlock | None = None,
) -> bytes:
    """Return the canonical receipt of a bundle that was admitted in `executed` and decided there or in `decided`.

    `later` holds the commitments of the heights after `executed` up to the certified one. Raises
    `LocalError` if the bundle was not admitted or not decided there, or the certificate does not fit.
    """
    index = _find_admitted(executed, bundle_id)
    decided = decided or executed
    outcome_index = _find_outcome(decided, bundle_id)
    envelope, legs = build_inclusions(executed, index)
    return Receipt(
        make_certified_chain((executed.commitment, *later), certificate),
        decided.header.height - executed.header.height,
        get_envelope_kind(executed.namespaces[0].leaves[index]),
        decided.outcomes[outcome_index],
        MerklePath.build(tuple(leaf.to_bytes() for leaf in decided.outcomes), outcome_index),
        envelope,
        legs,
    ).to_bytes()


def build_state_proof_file(
    claim: bytes, commitments: Sequence[Commitment], certificate: CommitmentCertificate
) -> bytes:
    """Return the canonical state proof file of a claim from `Executor.prove_*`.

    `commitments` are those of the claim's height up to the certified one.
    """
    chain = make_certified_chain(commitments, certificate)
    return StateProof(chain, KeyProof.from_bytes(claim)).to_bytes()


def make_certified_chain(commitments: Sequence[Commitment], certificate: CommitmentCertificate) -> CertifiedChain:
    """Return the chain; raises `LocalError` unless it is linked and ends at the certified commitment."""
    for parent, child in pairwise(commitments):
        if child.parent != parent.digest:
            raise LocalError(f"commitment of height {child.height} is no child of height {parent.height}")
    if not commitments or commitments[-1].digest != certificate.digest:
        raise LocalError(f"the commitments do not end at the certified height {certificate.height}")
    return CertifiedChain(tuple(commitments), certificate)


def _find_admitted(executed: ExecutedBlock, bundle_id: Digest) -> int:
    """Return the index of the item that took the bundle in; other copies of it are inadmissible."""
    for result in executed.results:
        if result.item_id == bundle_id and result.status is not Status.INADMISSIBLE:
            return result.index
    raise LocalError(f"bundle {bundle_id.hex()} was not taken in at height {executed.header.height}")


def _find_outcome(decided: ExecutedBlock, bundle_id: Digest) -> int:
    for index, leaf in enumerate(decided.outcomes):
        if leaf.bundle_id == bundle_id:
            return index
    raise LocalError(f"bundle {bundle_id.hex()} was not decided at height {decided.header.height}")


def build_inclusions(executed: ExecutedBlock, index: int) -> tuple[NamespaceInclusion, tuple[LegInclusion, ...]]:
    """Return where the item at `index` of the block stands: among all items, and its legs in their rollups."""
    rows = MerkleTree(compute_namespace_entries(executed.namespaces))
    item_id = executed.results[index].item_id
    copies_before = sum(result.item_id == item_id for result in executed.results[:index])
    (envelope,) = _include(executed, rows, 0, [index])
    return envelope, _include_legs(executed, rows, item_id, copies_before)


def _include_legs(
    executed: ExecutedBlock, rows: MerkleTree, bundle_id: Digest, copies_before: int
) -> tuple[LegInclusion, ...]:
    """Find each leg's leaf, skipping those of earlier inadmissible copies of the bundle. # A2"""
    found: dict[int, LegInclusion] = {}
    for row, namespace in enumerate(executed.namespaces):
        seen: dict[int, int] = {}
        legs: dict[int, tuple[int, Digest]] = {}
        for place, leaf in enumerate(namespace.leaves if namespace.namespace != SYSTEM_NAMESPACE else ()):
            if bundle_id not in leaf:  # decoding thousands of leaves costs far more than hashing them
                continue
            leaf_bundle, leg_index, _, leg_digest = decode_leg_leaf(leaf)
            if leaf_bundle != bundle_id:
                continue
            seen[leg_index] = seen.get(leg_index, 0) + 1
            if seen[leg_index] == copies_before + 1:
                legs[leg_index] = (place, leg_digest)
        inclusions = _include(executed, rows, row, [place for place, _ in legs.values()])
        for (leg_index, (_, leg_digest)), inclusion in zip(legs.items(), inclusions, strict=True):
            found[leg_index] = LegInclusion(leg_digest, inclusion)
    return tuple(found[index] for index in sorted(found))


def _include(executed: ExecutedBlock, rows: MerkleTree, row: int, places: Sequence[int]) -> list[NamespaceInclusion]:
    """Return where leaves of one namespace stand; its list is hashed once for all of them, and not for none."""
    if not places:
        return []
    namespace, leaves = executed.namespaces[row].namespace, executed.namespaces[row].leaves
    tree, path_of_row = MerkleTree(leaves), MerklePath(row, len(executed.namespaces), rows.get_path(row))
    return [
        NamespaceInclusion(namespace, MerklePath(place, len(leaves), tree.get_path(place)), path_of_row)
        for place in places
    ]


def build_inclusion_proof(
    executed: ExecutedBlock, later: Sequence[Commitment], certificate: CommitmentCertificate, index: int
) -> bytes:
    """Return the file that the item at `index` stands in the block; raises `LocalError` if there is none."""
    if not 0 <= index < len(executed.results):
        raise LocalError(f"height {executed.header.height} has {len(executed.results)} items, none at {index}")
    envelope, legs = build_inclusions(executed, index)
    kind = get_envelope_kind(executed.namespaces[0].leaves[index])
    chain = make_certified_chain((executed.commitment, *later), certificate)
    return InclusionProof(chain, kind, executed.results[index].item_id, envelope, legs).to_bytes()


def build_list_proof(
    executed: ExecutedBlock, later: Sequence[Commitment], certificate: CommitmentCertificate, namespace: RollupId
) -> bytes:
    """Return the file with all that the block holds for the namespace, or that it holds nothing.

    Raises `LocalError` if the list is too long for a file.
    """
    chain = make_certified_chain((executed.commitment, *later), certificate)
    rows = compute_namespace_entries(executed.namespaces)
    listed = [entry.namespace for entry in executed.namespaces]
    if namespace in listed:
        place = listed.index(namespace)
        leaves = executed.namespaces[place].leaves
        if len(leaves) > MAX_ARRAY_LENGTH:
            raise LocalError(f"the list has {len(leaves)} leaves, a file at most {MAX_ARRAY_LENGTH}")
        data = ListProof(chain, namespace, leaves, MerklePath.build(rows, place)).to_bytes()
        if len(data) > MAX_PROOF_FILE_BYTES:
            raise LocalError(f"the list has {len(data)} bytes, a file at most {MAX_PROOF_FILE_BYTES}")
        return data
    after = sum(other < namespace for other in listed)
    neighbours = (_make_row(rows, place) if 0 <= place < len(rows) else None for place in (after - 1, after))
    return AbsenceProof(chain, *neighbours).to_bytes()


def _make_row(rows: tuple[bytes, ...], place: int) -> NamespaceEntryProof:
    namespace, count, root = decode(rows[place], tuple[RollupId, int, Digest], "entry")
    return NamespaceEntryProof(namespace, count, root, MerklePath.build(rows, place))


def build_message_proof(
    executed: ExecutedBlock, later: Sequence[Commitment], certificate: CommitmentCertificate, delivery: MessageDelivery
) -> bytes:
    """Return the file that the message is in its source's outbox as the row after `executed` commits to it.

    Raises `LocalError` if the delivery's path does not lead to that row's outbox root.
    """
    message, leaves = delivery.message, tuple(row.to_bytes() for row in executed.exec_entries)
    outbox_root = delivery.path.compute_root(message.to_bytes())
    for place, row in enumerate(executed.exec_entries):
        if row.namespace == message.source and row.namespace != SYSTEM_NAMESPACE and row.outbox_root == outbox_root:
            return MessageProof(
                make_certified_chain((executed.commitment, *later), certificate),
                message,
                delivery.path,
                row.resolved_height,
                row.state_root,
                row.receipt_root,
                MerklePath.build(leaves, place),
            ).to_bytes()
    raise LocalError(f"height {executed.header.height} has no row with this outbox root")
