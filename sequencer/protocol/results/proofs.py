"""Proof files, which nodes build and `sequencer.protocol.light` verifies offline with only the genesis.

A proof is a certified chain of commitments plus Merkle paths to their roots. The batch root has one entry per
namespace: namespace 0 lists an envelope (kind and id) for every item of a block, and each rollup's namespace lists the
legs that address it. Every field is hashed or compared during verification, so changing any byte invalidates a file.
"""

from typing import Annotated, Self, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.codec import MAX_ARRAY_LENGTH, U64, WireStruct, check_size, decode, encode
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.attestation import (
    Attestation,
    ExecutorBitmap,
    ExecutorCertificate,
    ExecutorSignatures,
    ListDifferences,
)
from sequencer.protocol.items.item import INVALID_ITEM_KIND, ItemKind
from sequencer.protocol.items.leaves import ExecutionEntry, MerklePath, encode_namespace_entry
from sequencer.protocol.items.outcome import OutcomeLeaf
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.signing import decode_signers, encode_signers

RECEIPT_FORMAT = "ssq-receipt-2"
INCLUSION_FORMAT = "ssq-inclusion-1"
LIST_FORMAT = "ssq-list-1"
ABSENCE_FORMAT = "ssq-absence-1"
EFFECTS_FORMAT = "ssq-effects-1"
CERTIFICATE_FORMAT = "ssq-certificate-2"

MAX_PROOF_FILE_BYTES = 4 << 20
MAX_LEAF_BYTES = 128
MAX_DECIDED_AFTER = 256
"""The receipt of an item that has waited for more blocks omits its position, which keeps the file small."""

_EnvelopeKind: TypeAlias = Annotated[int, Meta(ge=INVALID_ITEM_KIND, le=max(ItemKind).value)]
_Leaf: TypeAlias = Annotated[bytes, Meta(max_length=MAX_LEAF_BYTES)]


class ProofFile(WireStruct, frozen=True, tag_field="format"):
    """Base class of proof files. Each subclass declares its format string as its tag."""

    def to_bytes(self) -> bytes:
        """Return the contents of the file."""
        return encode(self)

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        """Decode a file without verifying it, or raise `DecodeError`."""
        check_size(data, MAX_PROOF_FILE_BYTES, "proof")
        return decode(data, cls, "proof")


class NamespaceInclusion(WireStruct, frozen=True):
    """The path from a leaf to the root of its namespace, and from that namespace's entry to the batch root."""

    namespace: RollupId
    leaf_path: MerklePath
    entry_path: MerklePath

    def compute_batch_root(self, leaf: bytes) -> Digest | None:
        """Return the batch root that the paths imply for `leaf`, or None if a path is malformed."""
        root = self.leaf_path.compute_root(leaf)
        if root is None:
            return None
        return self.entry_path.compute_root(encode_namespace_entry(self.namespace, self.leaf_path.count, root))


class LegInclusion(WireStruct, frozen=True):
    """A leg's digest and its position in its rollup's list."""

    leg_digest: Digest
    inclusion: NamespaceInclusion


class Receipt(ProofFile, frozen=True, tag=RECEIPT_FORMAT):
    """Proves the outcome of a bundle or delivery, and its position unless the node lacked the earlier blocks."""

    chain: CertifiedChain
    """Starts at the height that ordered the item, or without an `envelope`, at the one that decided it."""
    decided_after: Annotated[int, Meta(ge=0, le=MAX_DECIDED_AFTER)]
    """The index in `chain` of the commitment whose outcome root contains `outcome`."""
    kind: _EnvelopeKind
    outcome: OutcomeLeaf
    outcome_path: MerklePath
    envelope: NamespaceInclusion | None
    legs: Annotated[tuple[LegInclusion, ...], Meta(max_length=MAX_LEGS)]
    """All legs in order. A delivery has two, on its destination and its source. A system item has none."""

    def validate(self) -> None:
        if self.decided_after >= len(self.chain.commitments):
            raise DecodeError("decided_after", "points beyond the last commitment")
        if self.envelope is None and (self.decided_after or self.kind or self.legs):
            raise DecodeError("envelope", "is required unless decided_after and kind are 0 and there are no legs")


class InclusionProof(ProofFile, frozen=True, tag=INCLUSION_FORMAT):
    """Proves that a block contains an item and all its legs. Unlike a receipt, it does not prove an outcome."""

    chain: CertifiedChain
    kind: _EnvelopeKind
    item_id: Digest
    envelope: NamespaceInclusion
    legs: Annotated[tuple[LegInclusion, ...], Meta(max_length=MAX_LEGS)]
    """Empty unless the item is a bundle or a delivery."""


class ListProof(ProofFile, frozen=True, tag=LIST_FORMAT):
    """Proves the complete ordered list of one namespace in one block (A2)."""

    chain: CertifiedChain
    namespace: RollupId
    leaves: Annotated[tuple[_Leaf, ...], Meta(min_length=1, max_length=MAX_ARRAY_LENGTH)]
    entry_path: MerklePath

    def compute_batch_root(self) -> Digest | None:
        """Return the batch root that the list implies, or None if the path is malformed."""
        entry = encode_namespace_entry(self.namespace, len(self.leaves), compute_root(self.leaves))
        return self.entry_path.compute_root(entry)


class NamespaceEntryProof(WireStruct, frozen=True):
    """A namespace's entry with its path to the batch root."""

    namespace: RollupId
    count: U64
    root: Digest
    path: MerklePath

    def compute_batch_root(self) -> Digest | None:
        """Return the batch root that the entry implies, or None if the path is malformed."""
        return self.path.compute_root(encode_namespace_entry(self.namespace, self.count, self.root))


class AbsenceProof(ProofFile, frozen=True, tag=ABSENCE_FORMAT):
    """Proves that a block has no items for the namespaces between two adjacent entries, which are sorted."""

    chain: CertifiedChain
    before: NamespaceEntryProof | None
    """None if the gap precedes the first entry."""
    after: NamespaceEntryProof | None
    """None if the gap follows the last entry."""


class CommittedEvmBlock(WireStruct, frozen=True):
    """The parts of an EVM block that its hash commits to, in Ethereum's encodings."""

    header: bytes
    transactions: tuple[bytes, ...]
    receipts: tuple[bytes, ...]


class EffectsProof(ProofFile, frozen=True, tag=EFFECTS_FORMAT):
    """Proves the receipts of an Ethereum transaction and of all its system transactions (A46)."""

    chain: CertifiedChain
    transaction_hash: Digest
    entries: tuple[ExecutionEntry, ...]
    """All leaves under the exec root."""
    blocks: tuple[CommittedEvmBlock, ...]
    """The block of each embedded EVM rollup that sealed one, in the order of `entries`."""


class _CertificateFile(ProofFile, frozen=True, tag=CERTIFICATE_FORMAT):
    attestation: Attestation
    signers: ExecutorBitmap
    differences: ListDifferences
    signatures: ExecutorSignatures


def encode_certificate_file(certificate: ExecutorCertificate) -> bytes:
    """Return an executor certificate as a file. It needs no chain, because the genesis lists the executors (A9)."""
    signers = encode_signers(certificate.signers)
    return encode(_CertificateFile(certificate.attestation, signers, certificate.differences, certificate.signatures))


def decode_certificate_file(data: bytes) -> ExecutorCertificate:
    """Decode an executor certificate file without verifying it, or raise `DecodeError`."""
    file = _CertificateFile.from_bytes(data)
    signers = decode_signers(file.signers, "proof.signers")
    certificate = ExecutorCertificate(file.attestation, signers, file.signatures, file.differences)
    certificate.check_differences("proof.differences")
    return certificate
