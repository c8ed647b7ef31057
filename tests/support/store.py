"""Fixtures for storage tests. Signatures are dummies, because the store does not verify them."""

import os
import sqlite3
from contextlib import closing
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any

from sequencer.api.durable_files import sync_data
from sequencer.node.store.block_reader import BlockReader
from sequencer.node.store.disk import Disk, Durability
from sequencer.node.store.files import FrameLocation, get_file_path
from sequencer.node.store.node_store import NodeStore, StoreOptions, initialize_store
from sequencer.protocol.chain.batch import Batch, BatchHeader, compute_payload_hash, encode_payload
from sequencer.protocol.chain.block import FLAG_CLOSING, BlockHeader, FinalizedBlock, make_genesis_header
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.committee import Validator
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.effects import SaveSnapshot
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.items.outcome import ItemResult, OutcomeLeaf, Status
from sequencer.protocol.primitives import Digest, Tip
from sequencer.protocol.results.executed import ExecutedBlock, NamespaceList
from sequencer.protocol.signing import encode_signers

NETWORK_ID = bytes([7]) * 32
LANES = 2
GENESIS = make_genesis_header(0, NETWORK_ID, 1_000, LANES)


def make_vote(kind: RecordKind, number: int, name: int = 1) -> VoteRecord:
    """Return a vote record of epoch 0 for the digest `make_digest(name)`."""
    return VoteRecord(kind, 0, number, make_digest(name))


def make_digest(name: int) -> Digest:
    """Return a number as a digest."""
    return name.to_bytes(32, "big")


def make_batch(lane: int, position: int, parent: Digest = ZERO_DIGEST, text: bytes = b"item", epoch: int = 0) -> Batch:
    """Return a batch with one item, which differs between lanes and positions."""
    payload = encode_payload((text + bytes([lane]) + position.to_bytes(4, "big"),))
    header = BatchHeader(
        epoch=epoch,
        lane=lane,
        position=position,
        parent=parent,
        payload_hash=compute_payload_hash(payload),
        payload_bytes=len(payload),
        item_count=1,
    )
    return Batch(header, bytes(64), payload)


@dataclass
class ChainBuilder:
    """A growing chain in which each block adds one batch to lane 0."""

    header: BlockHeader = GENESIS
    blocks: list[FinalizedBlock] = field(default_factory=list)

    def grow(
        self, count: int = 1, *, is_finalized: bool = True, payload: bytes = b"item", is_closing: bool = False
    ) -> list[FinalizedBlock]:
        """Add `count` blocks and return them."""
        flags = FLAG_CLOSING if is_closing else 0
        grown = [self._make_block(is_finalized, payload, flags) for _ in range(count)]
        self.blocks.extend(grown)
        return grown

    def _make_block(self, is_finalized: bool, payload: bytes, flags: int) -> FinalizedBlock:
        parent = self.header.get_base(LANES)
        height = self.header.height + 1
        batch = make_batch(0, parent.cut[0].position + 1, parent.cut[0].digest, payload, parent.epoch)
        cut = (Tip(batch.header.position, batch.digest), parent.cut[1])
        view = parent.view + 2
        self.header = BlockHeader(
            epoch=parent.epoch,
            view=view,
            height=height,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=parent.time_ms + 1,
            flags=flags,
            cut=cut,
        )
        certificate = Certificate(
            VoteKind.FINALIZE, parent.epoch, view, self.header.digest, encode_signers((0, 1)), (bytes(64),) * 2
        )
        return FinalizedBlock(self.header, certificate if is_finalized else None, (batch,))


def make_executed(block: FinalizedBlock, *results: ItemResult) -> ExecutedBlock:
    """Return an execution of a block with these results and arbitrary roots."""
    header = block.header
    commitment = Commitment(
        NETWORK_ID,
        header.epoch,
        header.height,
        header.digest,
        header.time_ms,
        *(make_digest(number) for number in range(6)),
    )
    outcomes = tuple(
        OutcomeLeaf(result.item_id, result.status, result.reason, result.fee)
        for result in results
        if result.status in (Status.COMMIT, Status.ABORT)
    )
    return ExecutedBlock(
        header=header,
        commitment=commitment,
        is_signed_height=True,
        results=results,
        outcomes=outcomes,
        namespaces=(NamespaceList(1, (b"leaf", b"")),),
        exec_entries=(ExecutionEntry(0, header.height, make_digest(1), make_digest(2)),),
    )


def make_snapshot(block: FinalizedBlock, state: bytes = b"state") -> SaveSnapshot:
    """Return the effect that saves `state` as the snapshot after a block."""
    return SaveSnapshot(block.header, state, make_executed(block).commitment)


def make_commitment_certificate(height: int, epoch: int = 0) -> CommitmentCertificate:
    """Return a certificate for the digest `make_digest(height)`."""
    return CommitmentCertificate(epoch, height, make_digest(height), encode_signers((0, 1)), (bytes(64),) * 2)


def make_epoch_change(block: FinalizedBlock) -> EpochChange:
    """Return the epoch change that ends an epoch with this block."""
    certificate = make_commitment_certificate(block.header.height, block.header.epoch)
    return EpochChange(make_executed(block).commitment, certificate, (Validator("v0", bytes(32), 1),))


class FlakySync:
    """A sync function that counts its calls, and fails while `failure` is set to an errno."""

    def __init__(self) -> None:
        self.calls = 0
        self.failure: int | None = None

    def __call__(self, descriptor: int) -> None:
        self.calls += 1
        if self.failure is not None:
            raise OSError(self.failure, os.strerror(self.failure))
        sync_data(descriptor)


def make_home(tmp_path: Path, disk: Disk | None = None) -> Path:
    """Create a home with an empty store, and return its path."""
    home = tmp_path / "home"
    home.mkdir(exist_ok=True)
    initialize_store(home, GENESIS.digest, disk or Disk())
    return home


def open_store(home: Path, **options: Any) -> NodeStore:
    """Open a store that by default counts every height towards its retention, with content or not."""
    return NodeStore(home, Disk(), options=StoreOptions(**{"retain_empty_heights": 0, **options}))


def open_flaky_store(home: Path) -> tuple[NodeStore, FlakySync]:
    """Open a store with a `FlakySync` whose count excludes the syncs at startup."""
    sync = FlakySync()
    store = NodeStore(home, Disk(Durability.FSYNC, sync))
    sync.calls = 0
    return store, sync


def find_frame(home: Path, table: str, height: int) -> FrameLocation:
    """Look up a height in one of the index's tables."""
    with closing(sqlite3.connect(home / "index.sqlite")) as index:
        query = f"SELECT file, offset, length FROM {table} WHERE height = ?"
        return FrameLocation(*index.execute(query, (height,)).fetchone())


def corrupt_frame(home: Path, table: str, height: int) -> None:
    """Flip one bit in the body of an indexed frame."""
    location = find_frame(home, table, height)
    path = get_file_path(home / "blocks", location.file)
    data = bytearray(path.read_bytes())
    data[location.offset + 20] ^= 1
    path.write_bytes(data)


def get_executed_heights(reader: BlockReader) -> tuple[int, ...]:
    """Return the lowest and highest heights with an execution result."""
    return reader._query("SELECT MIN(height), MAX(height) FROM executed")[0]


def hash_tree(root: Path) -> dict[Path, tuple[int, bytes]]:
    """Return the modification time and the content's hash of a directory and of everything in it."""
    return {
        path: (path.stat().st_mtime_ns, sha256(path.read_bytes()).digest() if path.is_file() else b"")
        for path in (root, *root.rglob("*"))
    }
