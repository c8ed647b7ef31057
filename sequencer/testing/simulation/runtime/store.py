"""Run the node's own `NodeStore` on a simulated disk, and crash or damage that disk.

Recovery, pruning, the answers to peers and the vote log are the product's. Only RocksDB is replaced, by a dictionary.
"""

import random
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from sequencer.execution.engine.commitments import matches_commitment
from sequencer.node.store.block_store import BLOCK_DIRECTORY, INDEX_FILE
from sequencer.node.store.claims import CLAIMS_DIRECTORY
from sequencer.node.store.disk import AppendFile
from sequencer.node.store.encoding import Frame, FrameKind, decode_stored_block, encode_vote_record, scan_frames
from sequencer.node.store.node_store import (
    ALARM_FILE,
    EPOCH_DIRECTORY,
    EVIDENCE_FILE,
    SNAPSHOT_DIRECTORY,
    VOTE_LOG_DIRECTORY,
    NodeStore,
    StoreOptions,
    initialize_store,
)
from sequencer.node.store.states import ROOTS_KEY
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.recovery import RecoveredState, VoteRecord
from sequencer.protocol.primitives import Height
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES
from sequencer.testing.simulation.runtime.crash_points import Survival
from sequencer.testing.simulation.runtime.database import SimulatedDatabase
from sequencer.testing.simulation.runtime.disk import SimulatedDisk
from sequencer.testing.simulation.runtime.durable import VOTE_FRAME_KINDS, DurableIndex, DurableWrite, StoreRecord
from sequencer.testing.simulation.runtime.scratch import make_directory

__all__ = ["StoreHarness", "StoreRecord"]

# These limits are far below the defaults, so that a short run rotates files and reads states from the database.
MAX_FILE_BYTES = 64 << 10
MAX_VOTE_LOG_RECORDS = 128
STATE_CACHE_BYTES = 16 << 10
SYNC_FAILURE_SHARE = 0.5
"""The probability with which a crash interrupts the work in progress at each of its syncs."""


class StoreHarness:
    """One node's disk, the store that is open on it, and the checkers' record of what is durable."""

    def __init__(
        self, genesis: Genesis, max_inline_bytes: int = MAX_INLINE_STATE_BYTES, *, is_validator: bool = True
    ) -> None:
        self._open_files = ExitStack()
        self.disk = SimulatedDisk(make_directory(self, self._open_files.close))
        self.database = SimulatedDatabase()
        self.durable = DurableIndex()
        self.is_corrupted = False
        """Whether the disk has lost durable data."""
        self.has_lost_votes = False
        """Whether a durable vote was lost in a way that may go unnoticed, so that the node may equivocate."""
        self._is_validator = is_validator
        self._store: NodeStore | None = None
        self._options = StoreOptions(
            retain_heights=genesis.parameters.retain_heights,
            retain_empty_heights=0,
            max_file_bytes=MAX_FILE_BYTES,
            max_vote_log_records=MAX_VOTE_LOG_RECORDS,
            state_cache_bytes=STATE_CACHE_BYTES,
            max_inline_bytes=max_inline_bytes,
        )
        if is_validator:
            initialize_store(self.disk.root, genesis.header.digest, self.disk)

    @property
    def opened(self) -> NodeStore:
        """The store of the running node."""
        assert self._store is not None, "the node is stopped"
        return self._store

    def start(self, on_durable: Callable[[DurableWrite], None] = lambda write: None) -> RecoveredState:
        """Open the store afresh, as a starting process does, and return what it recovers (R1).

        `on_durable` is called for what the store writes while it opens, and for what it finds behind a torn write.
        """
        self.close()
        self._store = self._open_files.enter_context(closing(self._open(is_validator=self._is_validator)))
        recovered = self._store.load()
        self.disk.changes.extend(self.durable.take_recovered(self._store.reader))
        for write in self.take_durable_writes(is_opening=True):
            on_durable(write)
        if self.is_corrupted:
            self.durable.forget_unreadable(self._store.reader)
        return recovered

    def _open(self, *, is_validator: bool) -> NodeStore:
        return NodeStore(
            self.disk.root,
            self.disk,
            is_validator=is_validator,
            options=self._options,
            is_consistent=matches_commitment,
            database=self.database,
        )

    @contextmanager
    def borrow(self) -> Iterator[NodeStore]:
        """Yield the running node's store, or open that of a stopped node without its vote log."""
        if self._store is not None:
            yield self._store
            return
        with closing(self._open(is_validator=False)) as store:
            yield store
        self.update_durable()

    def close(self) -> None:
        """Close the store, if it is open, without losing any write."""
        self._store = None
        self._open_files.close()

    def take_durable_writes(self, *, is_opening: bool = False) -> Iterator[DurableWrite]:
        """Advance `durable` by one sync at a time, and yield what each has added."""
        while self.disk.changes:
            yield self.durable.apply(self.disk.changes.popleft(), is_opening=is_opening)

    def update_durable(self) -> None:
        """Bring `durable` up to date without telling any checker. This is not for a simulated node's own writes."""
        for _ in self.take_durable_writes():
            pass

    def crash(self, rng: random.Random, survival: Survival, work: Iterable[Callable[[], None]] = ()) -> None:
        """Cut the power at a random sync within `work`, the calls to the store that are in progress, or after it."""
        if self._store is None:
            return
        self.disk.should_fail = lambda: survival is Survival.NOTHING or rng.random() < SYNC_FAILURE_SHARE
        try:
            for call in work:
                call()
        except StoreError:
            if not self.disk.has_failed:
                raise
        finally:
            self.disk.lose_power(self.close, survival, rng)
            self.database.crash(rng.randint(0, len(self.database.unsynced)))

    # Damage. Except for bit rot, it requires a stopped node.

    def plant_votes(self, records: Iterable[VoteRecord]) -> None:
        """Append records to the vote log's file, even ones that the store would refuse to write."""
        path, frames = self._read_vote_log()
        with closing(AppendFile(path, self.disk)) as file:
            file.truncate(sum(frame.length for frame in frames))
            file.write(b"".join(map(encode_vote_record, records)))
            file.sync()
        self.update_durable()

    def _read_vote_log(self) -> tuple[Path, list[Frame]]:
        """Return the newest file of the vote log and its readable frames. A lost log has none."""
        directory = self.disk.root / VOTE_LOG_DIRECTORY
        paths = self.disk.list_durable(directory)
        if not paths:
            return directory, []
        return paths[-1], list(scan_frames(self.disk.read_durable(paths[-1])))

    def lose_last_sync(self) -> int:
        """Undo the last write to the vote log, and return the number of votes lost."""
        path, frames = self._read_vote_log()
        lost = _find_last_write(frames)
        count = sum(frame.kind in VOTE_FRAME_KINDS for frame in lost)
        if count:
            self.disk.truncate(path, lost[0].offset)
            self.durable.forget_logged(lost)
            self.is_corrupted = True
            self.has_lost_votes = True
        return count

    def corrupt_vote_log(self, rng: random.Random) -> bool:
        """Flip one bit of the vote log, and return False if there is no log.

        The store must detect the damage unless it is in the last write, where it looks like a torn write (D1).
        """
        path, frames = self._read_vote_log()
        if not frames:
            return False
        damaged = rng.choice(frames)
        self._flip_bit(path, damaged, rng)
        if damaged in _find_last_write(frames):
            self.durable.forget_logged(frames[frames.index(damaged) :])
            self.has_lost_votes = True
        return True

    def corrupt_record(self, rng: random.Random) -> bool:
        """Flip one bit of a durable batch, block, result or certificate, and return False if there is none."""
        paths = filter(Path.exists, self.disk.list_durable(self.disk.root / BLOCK_DIRECTORY))
        frames = [(path, frame) for path in paths for frame in scan_frames(self.disk.read_durable(path))]
        if frames:
            self._flip_bit(*rng.choice(frames), rng)
        return bool(frames)

    def _flip_bit(self, path: Path, frame: Frame, rng: random.Random) -> None:
        self.disk.flip_bit(path, frame.offset + rng.randrange(frame.length), rng.randrange(8))
        self.is_corrupted = True

    def corrupt_states(self, rng: random.Random) -> None:
        """Flip a bit in about a quarter of the stored tree nodes."""
        nodes = sorted(key for key in self.database.records if key != ROOTS_KEY)
        self.database.damaged.update(key for key in nodes if rng.random() < 0.25)
        self.is_corrupted |= bool(self.database.damaged)

    def discard_states(self) -> None:
        """Delete the snapshots and the database, as the error about a damaged state advises."""
        self._delete(f"{SNAPSHOT_DIRECTORY}/*")
        self.database = SimulatedDatabase()

    def lose_vote_log(self) -> None:
        """Delete the vote log, so that the node restarts as an observer (D1)."""
        self._delete(f"{VOTE_LOG_DIRECTORY}/*")

    def lose_blocks_from(self, height: Height) -> None:
        """Cut each block file off at its first block of this height or above."""
        for path in self.disk.list_durable(self.disk.root / BLOCK_DIRECTORY):
            for frame in scan_frames(self.disk.read_durable(path)):
                if frame.kind == FrameKind.BLOCK and decode_stored_block(frame.body).header.height >= height:
                    self.disk.truncate(path, frame.offset)
                    self.is_corrupted = True
                    break

    def lose_chain(self) -> None:
        """Delete the blocks, batches, states, proofs and evidence."""
        self.discard_states()
        self._delete(
            f"{BLOCK_DIRECTORY}/*", f"{INDEX_FILE}*", f"{EPOCH_DIRECTORY}/*", f"{CLAIMS_DIRECTORY}/*", EVIDENCE_FILE
        )
        self.durable.certificate = None
        self.durable.epoch_changes.clear()

    def erase(self) -> None:
        """Lose everything, as if the disk had been replaced."""
        self.lose_chain()
        self.lose_vote_log()
        self._delete(ALARM_FILE)
        self.durable = DurableIndex()

    def _delete(self, *patterns: str) -> None:
        """Close the store, delete the files that match, and record for the checkers that durable data is lost."""
        self.close()
        for pattern in patterns:
            self.disk.delete(pattern)
        self.update_durable()
        self.is_corrupted = True


def _find_last_write(frames: list[Frame]) -> list[Frame]:
    """Return the frames of a vote log from its last write marker on."""
    markers = [position for position, frame in enumerate(frames) if frame.kind == FrameKind.WRITE]
    return frames[markers[-1] :] if markers else []
