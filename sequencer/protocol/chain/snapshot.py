"""The manifest with which a peer offers a state snapshot for download in chunks (R2f).

A quorum certificate authenticates the manifest's block and commitment, but not its size or chunk hashes. The
downloader must therefore also check the assembled snapshot against the roots in the commitment.
"""

from collections.abc import Sequence
from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import CertifiedChain, Commitment
from sequencer.protocol.codec import WireStruct
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import PeerError, VerificationError
from sequencer.protocol.primitives import Digest, Height

SNAPSHOT_CHUNK_BYTES = 256 << 10
"""The size of every chunk except the last."""
MAX_SNAPSHOT_CHUNKS = 4_096
"""Limits the download that one manifest can cause to 1 GiB."""
MAX_STATE_NODES = 1_024
MAX_STATE_NODES_BYTES = 512 << 10
"""The limits on the tree nodes of a large state in one response."""

ChunkDigests: TypeAlias = tuple[Digest, ...]


class SnapshotManifest(WireStruct, frozen=True):
    """Describes a snapshot of the execution state after the block `header`."""

    header: BlockHeader
    size: Annotated[int, Meta(ge=0, le=SNAPSHOT_CHUNK_BYTES * MAX_SNAPSHOT_CHUNKS)]
    """The length of the snapshot in bytes."""
    chunks: Annotated[ChunkDigests, Meta(min_length=1, max_length=MAX_SNAPSHOT_CHUNKS)]
    chain: CertifiedChain
    """Starts with the commitment of `header`."""

    @property
    def height(self) -> Height:
        """The height of the last block that the snapshot reflects."""
        return self.header.height

    @property
    def commitment(self) -> Commitment:
        """The commitment whose roots the snapshot must match."""
        return self.chain.commitments[0]

    def verify(self, genesis_hash: Digest, committee: Committee, verifier: Verifier) -> None:
        """Raise `PeerError` unless the manifest is consistent and its commitment is certified."""
        name = f"snapshot {self.height}"
        if len(self.chunks) != count_chunks(self.size):
            raise PeerError(
                f"{name} has {len(self.chunks)} chunk hashes for {self.size} bytes", check="snapshot.chunks"
            )
        if (self.header.epoch, len(self.header.cut)) != (committee.epoch, committee.size):
            raise PeerError(f"{name} belongs to another committee", check="snapshot.committee")
        if (self.commitment.height, self.commitment.block_digest) != (self.height, self.header.digest):
            raise PeerError(f"{name} has the commitment of another block", check="snapshot.block")
        try:
            self.chain.verify(genesis_hash, committee, verifier)
        except VerificationError as error:
            raise PeerError(f"{name}: {error}", check=error.check) from None


def count_chunks(size: int) -> int:
    """Return the number of chunks in a snapshot of `size` bytes, which is at least one."""
    return max(1, -(-size // SNAPSHOT_CHUNK_BYTES))


def compute_chunk_digest(chunk: bytes) -> Digest:
    """Return the hash that a manifest lists for a chunk."""
    return hash_tagged(Tag.SNAPSHOT_CHUNK, chunk)


def compute_chunk_digests(snapshot: bytes) -> ChunkDigests:
    """Return the hashes of a snapshot's chunks in order."""
    return tuple(compute_chunk_digest(chunk) for chunk in split_snapshot(snapshot))


def split_snapshot(snapshot: bytes) -> Sequence[bytes]:
    """Split an encoded snapshot into chunks."""
    count = count_chunks(len(snapshot))
    return [snapshot[index * SNAPSHOT_CHUNK_BYTES : (index + 1) * SNAPSHOT_CHUNK_BYTES] for index in range(count)]
