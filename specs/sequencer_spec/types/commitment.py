"""Commitments, their certificates, and the elements under their roots (commitment-roots.md, "Commitments")."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from sequencer_spec.encoding import U64, encode, require
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.merkle import compute_root
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, decode_signers
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.primitives import Digest, Epoch, Height, LegIndex, RollupId, Signature, SignerBitmap


@dataclass(frozen=True)
class Commitment:
    """The result of executing the chain up to `height` (E2)."""

    genesis_hash: Digest
    epoch: Epoch
    height: Height
    block_digest: Digest
    time_ms: U64
    parent: Digest
    validators_hash: Digest
    batch_root: Digest
    pending_root: Digest
    outcome_root: Digest
    exec_root: Digest
    next_validators_hash: Digest = ZERO_DIGEST
    claims_root: Digest = ZERO_DIGEST

    @property
    def is_closing(self) -> bool:
        """Whether the block closes its epoch, which a non-zero claims root shows (E1b)."""
        return self.claims_root != ZERO_DIGEST

    @property
    def digest(self) -> Digest:
        """The commitment digest, which validators sign and the next commitment names as its parent (E2)."""
        return hash_tagged(Tag.COMMITMENT, encode(self))


@dataclass(frozen=True)
class CommitmentVote:
    """The sending peer's signature on a commitment (E2)."""

    epoch: Epoch
    height: Height
    digest: Digest
    signature: Signature


@dataclass(frozen=True)
class CommitmentCertificate:
    """A quorum's signatures on a commitment (E2)."""

    epoch: Epoch
    height: Height
    digest: Digest
    signer_bitmap: SignerBitmap
    signatures: tuple[Signature, ...]

    def validate(self) -> None:
        """Check that there is one signature per signer ("CommitmentCertificate")."""
        require(len(self.signatures) == len(self.signers), "there must be one signature per signer")

    @property
    def signers(self) -> tuple[int, ...]:
        """The indices of the signing validators in ascending order ("Signer bitmaps")."""
        return decode_signers(self.signer_bitmap)

    def verify(self, genesis_hash: Digest, committee: Committee) -> None:
        """Raise `InvalidError` unless a quorum of the committee signed the commitment (E2)."""
        message = compute_signing_bytes(
            genesis_hash=genesis_hash,
            epoch=self.epoch,
            kind=SignatureKind.COMMITMENT,
            number=self.height,
            digest=self.digest,
        )
        committee.verify_quorum(self.epoch, self.signers, self.signatures, message)


class EnvelopeLeaf(NamedTuple):
    """An item's leaf in namespace 0 ("Batch root")."""

    kind: U64
    item_id: Digest


class LegLeaf(NamedTuple):
    """A leg's leaf in the namespace of its rollup (A2)."""

    bundle_id: Digest
    leg_index: LegIndex
    leg_count: U64
    leg_digest: Digest


class NamespaceEntry(NamedTuple):
    """The number and the root of one namespace's leaves in a block ("Batch root")."""

    namespace: RollupId
    length: U64
    root: Digest


class ExecutionEntry(NamedTuple):
    """The state and the receipts of one namespace after a block ("Exec root")."""

    namespace: RollupId
    resolved_height: Height
    state_root: Digest
    receipt_root: Digest


def list_namespace_entries(leaves: Mapping[RollupId, Sequence[bytes]]) -> list[NamespaceEntry]:
    """Return the elements under the batch root, given the encoded leaves of each namespace ("Batch root")."""
    entries = []
    for namespace in sorted(leaves):
        if leaves[namespace]:
            entries.append(NamespaceEntry(namespace, len(leaves[namespace]), compute_root(leaves[namespace])))
    return entries


def compute_batch_root(leaves: Mapping[RollupId, Sequence[bytes]]) -> Digest:
    """Return the batch root, given the encoded leaves of each namespace ("Batch root")."""
    return compute_root([encode(entry) for entry in list_namespace_entries(leaves)])
