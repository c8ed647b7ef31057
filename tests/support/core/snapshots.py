"""Build snapshot manifests with valid commitment certificates for arbitrary bytes."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import CertifiedChain, Commitment
from sequencer.protocol.chain.snapshot import SnapshotManifest, compute_chunk_digests
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.primitives import Digest
from sequencer.protocol.signing import encode_signers
from tests.support.core.committee import SigningCommittee, name_digest


def make_header(group: SigningCommittee, height: int) -> BlockHeader:
    """Return an arbitrary header at `height`."""
    return replace(group.child(group.root), height=height, view=2 * height)


def make_chain(
    group: SigningCommittee, header: BlockHeader, length: int, signers: Sequence[int] | None = None
) -> CertifiedChain:
    """Return `length` commitments from the header's height on, the last one certified."""
    commitments: list[Commitment] = []
    parent: Digest = ZERO_DIGEST
    for height in range(header.height, header.height + length):
        digest = header.digest if height == header.height else name_digest(f"block {height}")
        roots = (name_digest(f"root {number}") for number in range(4))
        commitment = Commitment(
            group.network_id, 0, height, digest, 1_000 + height, parent, group.committee.digest, *roots
        )
        commitments.append(commitment)
        parent = commitment.digest
    height = commitments[-1].height
    digest = commitments[-1].digest
    certificate = group.commitment_certificate(height, digest)
    if signers is not None:
        signatures = tuple(group.commitment_vote(signer, height, digest).signature for signer in signers)
        certificate = replace(certificate, signer_bitmap=encode_signers(signers), signatures=signatures)
    return CertifiedChain(tuple(commitments), certificate)


def make_manifest(
    group: SigningCommittee, data: bytes, height: int = 8, length: int = 3, signers: Sequence[int] | None = None
) -> SnapshotManifest:
    """Return a manifest of `data` that passes verification, although its state roots are arbitrary."""
    header = make_header(group, height)
    return SnapshotManifest(header, len(data), compute_chunk_digests(data), make_chain(group, header, length, signers))
