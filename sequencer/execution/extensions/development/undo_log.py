"""Snapshots of the EVM rollups, as positions in a log of overwritten values.

    development/undo              the id of the newest snapshot, the log's number of chunks and its size
    development/undo/<n>          the n-th chunk of the log
    development/snapshot/<id>     a `Snapshot`

The log is written only while a snapshot exists.
"""

from collections.abc import Iterable
from typing import NamedTuple

import msgpack

from sequencer.execution.extensions.development.settings import DevelopmentClock
from sequencer.protocol.codec import U64, decode, encode
from sequencer.protocol.ethereum.state import read_bytes
from sequencer.protocol.items.assets import SYSTEM_SIZE_KEY
from sequencer.protocol.primitives import RollupId, StateValue
from sequencer.protocol.state.journal import Journal, measure_entry

CHUNK_BYTES = 1_024
_HEAD_KEY = "development/undo"

Change = tuple[RollupId, str, StateValue | None]
"""A key of a rollup and its previous value."""


class Snapshot(NamedTuple):
    """A point to which `evm_revert` can return: a position in the undo log, and the clock at that moment."""

    position: U64
    clock: DevelopmentClock
    """Its `value_ms` is what it showed at that point."""
    previous_id: U64
    """The id of the snapshot that was the newest before this one, or 0."""


class _Head(NamedTuple):
    newest_id: U64 = 0
    length: U64 = 0
    size: U64 = 0


class UndoLog:
    """The values that EVM rollups have overwritten since the oldest snapshot.

    They are stored in the system state, and count towards its size (A28).
    """

    def __init__(self, system: Journal) -> None:
        self._system = system
        stored = read_bytes(system, _HEAD_KEY)
        self.newest_id, self._length, self.size = decode(stored, _Head, _HEAD_KEY) if stored else _Head()

    def has_snapshot(self, snapshot_id: int) -> bool:
        return self._system.get(_make_snapshot_key(snapshot_id)) is not None

    def add_snapshot(self, snapshot_id: int, clock: DevelopmentClock) -> None:
        self._write(_make_snapshot_key(snapshot_id), encode(Snapshot(self._length, clock, self.newest_id)))
        self.newest_id = snapshot_id
        self._save()

    def record(self, changes: Iterable[Change]) -> None:
        """Append what one height has overwritten."""
        data = b"".join(map(msgpack.packb, sorted(changes, key=lambda change: change[:2])))
        for start in range(0, len(data), CHUNK_BYTES):
            self._write(_make_chunk_key(self._length), data[start : start + CHUNK_BYTES])
            self._length += 1
        self._save()

    def pop(self, snapshot_id: int = 0) -> tuple[DevelopmentClock, list[Change]]:
        """Remove a snapshot and all later ones, by default all. Return its clock and the changes, newest first."""
        snapshot = Snapshot(self._length, DevelopmentClock(), 0)
        chunks = []
        while self.newest_id >= max(snapshot_id, 1):
            key = _make_snapshot_key(self.newest_id)
            snapshot = decode(read_bytes(self._system, key), Snapshot, key)
            self._write(key, None)
            self.newest_id = snapshot.previous_id
        for key in map(_make_chunk_key, range(snapshot.position, self._length)):
            chunks.append(read_bytes(self._system, key))
            self._write(key, None)
        self._length = snapshot.position
        self._save()
        unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=0)  # The state quota bounds the log.
        unpacker.feed(b"".join(chunks))
        return snapshot.clock, list(unpacker)[::-1]

    def _write(self, key: str, value: bytes | None) -> None:
        growth = measure_entry(key, value) - measure_entry(key, self._system.get(key))
        self._system.set(key, value)
        self._system.add(SYSTEM_SIZE_KEY, growth)
        self.size += growth

    def _save(self) -> None:
        self._system.set(_HEAD_KEY, encode(_Head(self.newest_id, self._length, self.size)))


def _make_snapshot_key(snapshot_id: int) -> str:
    return f"development/snapshot/{snapshot_id}"


def _make_chunk_key(index: int) -> str:
    return f"{_HEAD_KEY}/{index}"
