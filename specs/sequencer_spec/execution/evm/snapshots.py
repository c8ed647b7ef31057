"""The snapshots of a development network, which are positions in a log of overwritten values (A44d)."""

from typing import NamedTuple

import msgpack

from sequencer_spec.encoding import U64, decode, encode
from sequencer_spec.execution.layout import split_into_chunks
from sequencer_spec.execution.legs import find_writes
from sequencer_spec.execution.quotas import SYSTEM, measure_change
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import Writes, write_all
from sequencer_spec.types.primitives import RollupId

LOG_KEY = "development/undo"


class Clock(NamedTuple):
    """A clock that showed `value_ms` at the sequencer's time `set_ms` (A44g)."""

    value_ms: U64 = 0
    set_ms: U64 = 0
    is_stopped: bool = False


class Snapshot(NamedTuple):
    """The number of chunks in the log and the clock at one point, and the id of the snapshot before it or 0 (A44d)."""

    chunks: U64
    clock: Clock
    previous_id: U64


class UndoLog(NamedTuple):
    """The id of the newest snapshot or 0, the number of chunks, and the size of the chunks and the snapshots (A44d)."""

    newest_id: U64 = 0
    chunks: U64 = 0
    size: U64 = 0


def get_log(state: ChainState) -> UndoLog:
    """Return the record `development/undo`, which describes the snapshots and the overwritten values (A44d)."""
    stored = state.development.get(LOG_KEY)
    return decode(stored, UndoLog) if isinstance(stored, bytes) else UndoLog()


def update_log(state: ChainState, writes: Writes, newest_id: int, chunks: int) -> None:
    """Write or delete chunks and snapshots, which count towards the size of the system state (A44d)."""
    growth = measure_change(state.development, writes)
    state.quotas.sizes[SYSTEM] += growth
    write_all(state.development, writes)

    log = UndoLog(newest_id, chunks, size=get_log(state).size + growth)
    state.development[LOG_KEY] = encode(log)


def has_snapshot(state: ChainState, snapshot_id: int) -> bool:
    """Return whether the snapshot was taken and has not been discarded (A44d)."""
    return f"development/snapshot/{snapshot_id}" in state.development


def add_snapshot(state: ChainState, snapshot_id: int, clock: Clock) -> None:
    """Take a snapshot of the EVM rollups and the clock, by recording where the overwritten values end (A44d)."""
    log = get_log(state)
    writes: Writes = {f"development/snapshot/{snapshot_id}": encode(Snapshot(log.chunks, clock, log.newest_id))}
    update_log(state, writes, snapshot_id, log.chunks)


def record_overwritten_values(state: ChainState) -> None:
    """Append what this height has overwritten while a snapshot exists. A log that gets too large is dropped (A44d)."""
    log = get_log(state)
    if log.newest_id == 0:
        return

    data = b""
    for rollup, before in state.evm_states_before.items():
        for key in sorted(find_writes(before, state.evms[rollup].state)):
            data += encode((rollup, key, before.get(key)))

    chunks = split_into_chunks(data)
    writes: Writes = {f"{LOG_KEY}/{number}": chunk for number, chunk in enumerate(chunks, log.chunks)}
    update_log(state, writes, log.newest_id, log.chunks + len(chunks))
    if get_log(state).size > state.quotas.limits[SYSTEM] // 2:
        discard_snapshots(state, first_id=1)


def discard_snapshots(state: ChainState, first_id: int) -> tuple[Clock, dict[RollupId, Writes]]:
    """Remove the snapshots from this id on. Return the oldest one's clock, and the writes that restore it (A44d)."""
    log = get_log(state)
    deletions: Writes = {}
    newest_id = log.newest_id
    snapshot = Snapshot(log.chunks, Clock(), previous_id=0)
    while newest_id >= first_id:
        key = f"development/snapshot/{newest_id}"
        snapshot = decode(bytes(state.development[key]), Snapshot)
        deletions[key] = 0
        newest_id = snapshot.previous_id

    records = msgpack.Unpacker()
    for number in range(snapshot.chunks, log.chunks):
        records.feed(state.development[f"{LOG_KEY}/{number}"])
        deletions[f"{LOG_KEY}/{number}"] = 0

    update_log(state, deletions, newest_id, snapshot.chunks)
    writes: dict[RollupId, Writes] = {rollup: {} for rollup in state.evms}
    for rollup, key, value in records:
        writes[rollup].setdefault(key, value or 0)  # The first record of a key has its oldest value.
    return snapshot.clock, writes
