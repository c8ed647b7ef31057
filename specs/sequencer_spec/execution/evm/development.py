"""The clock and the test controls of a development network (A43, A44)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.encoding import U64, decode, encode
from sequencer_spec.execution.evm import snapshots
from sequencer_spec.execution.evm.rollup import Account, seal_block
from sequencer_spec.execution.evm.snapshots import Clock
from sequencer_spec.execution.quotas import measure_change
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import State, write_all
from sequencer_spec.types import control as controls
from sequencer_spec.types.control import MAX_SECONDS, Control
from sequencer_spec.types.primitives import MAX_VALUE_BYTES, RollupId

SETTINGS_KEY = "development/settings"
RECENT_RESTORES = 64


class Settings(NamedTuple):
    """What controls have changed. Every other network has the defaults."""

    clock: Clock = Clock()
    is_automatic: bool = True
    interval: U64 = 0
    due_ms: U64 = 0
    release_height: U64 = 0
    snapshots: U64 = 0
    restores: U64 = 0


def get_settings(state: ChainState) -> Settings:
    """Return the settings in the system state (A44)."""
    stored = state.development.get(SETTINGS_KEY)
    return decode(stored, Settings) if isinstance(stored, bytes) else Settings()


def read_clock(state: ChainState) -> int:
    """Return the time of EVM blocks in milliseconds, which is the sequencer's until a control moves it (A43)."""
    value_ms, set_ms, is_stopped = get_settings(state).clock
    elapsed_ms = 0 if is_stopped else state.block.time_ms - set_ms
    return min(value_ms + elapsed_ms, 1_000 * MAX_SECONDS)


def check_control(state: ChainState, control: Control) -> str:
    """Return why a control aborts at this point of its block, if it does (A44)."""
    has_transaction = any(evm.included or evm.has_deposits for evm in state.evms.values())
    if has_transaction or state.control is not None or state.has_inbox_item:
        return "BUSY"
    if isinstance(control, controls.TakeSnapshot) and control.id != get_settings(state).snapshots + 1:
        return "BUSY"
    if isinstance(control, controls.RestoreSnapshot) and not snapshots.has_snapshot(state, control.id):
        return "NO_SNAPSHOT"
    return ""


def end_development_block(state: ChainState) -> None:
    """Apply the block's control, or else seal the EVM blocks that are due (A43, A44)."""
    before = get_settings(state)
    after = seal_due_blocks(state, before) if state.control is None else apply_control(state, before, state.control)
    if after != before:
        state.development[SETTINGS_KEY] = encode(after)
    if not isinstance(state.control, controls.RestoreSnapshot):
        snapshots.record_overwritten_values(state)


def seal_due_blocks(state: ChainState, settings: Settings) -> Settings:
    """Seal a block on the rollups that have content, or on all of them once per mining interval (A43, A44)."""
    if settings.interval > 0 and state.block.time_ms >= settings.due_ms:
        interval_ms = 1_000 * settings.interval
        passed_intervals = (state.block.time_ms - settings.due_ms) // interval_ms + 1
        due_ms = settings.due_ms + passed_intervals * interval_ms
        return mine(state, settings._replace(due_ms=due_ms, release_height=state.height), list(state.evms))
    busy = [rollup for rollup, evm in state.evms.items() if evm.included or evm.has_deposits]
    return mine(state, settings, busy) if busy else settings


def mine(
    state: ChainState, settings: Settings, rollups: Sequence[RollupId], count: int = 1, interval: int = 0
) -> Settings:
    """Seal blocks at the clock's time, and let the clock run on from the last of them (A43, A44)."""
    times_ms = [min(read_clock(state) + 1_000 * interval * index, 1_000 * MAX_SECONDS) for index in range(count)]
    for time_ms in times_ms:
        for rollup in rollups:
            evm = state.evms[rollup]
            state.sealed[rollup] = seal_block(evm, max(evm.head.timestamp, time_ms // 1_000))
    if settings.clock.is_stopped or times_ms[-1] != times_ms[0]:
        return settings._replace(clock=Clock(times_ms[-1], state.block.time_ms, False))
    return settings


def apply_control(state: ChainState, settings: Settings, control: Control) -> Settings:
    """Apply a control after the items of its block, and return the new settings (A44)."""
    now_ms = state.block.time_ms
    match control:
        case controls.TakeSnapshot():
            snapshots.add_snapshot(state, control.id, settings.clock._replace(value_ms=read_clock(state)))
            return settings._replace(snapshots=control.id)
        case controls.RestoreSnapshot():
            return restore_snapshot(state, settings, control.id)
        case controls.EditAccount():
            edit_account(state, control)
            return settings
        case controls.IncreaseTime(duration):
            clock = Clock(read_clock(state) + 1_000 * duration, now_ms, settings.clock.is_stopped)
            return settings._replace(clock=clock)
        case controls.SetTime(timestamp, is_exact):
            return settings._replace(clock=Clock(1_000 * timestamp, now_ms, is_exact))
        case controls.Mine(count, interval):
            return mine(state, settings, list(state.evms), count, interval)
        case controls.SetMining(is_automatic, interval):
            return settings._replace(is_automatic=is_automatic, interval=interval, due_ms=now_ms + 1_000 * interval)
        case controls.Release():
            return settings._replace(release_height=state.height)


def restore_snapshot(state: ChainState, settings: Settings, snapshot_id: int) -> Settings:
    """Return the EVM rollups and the clock to a snapshot (A44)."""
    clock, overwritten = snapshots.discard_snapshots(state, snapshot_id)
    restores = settings.restores + 1
    for rollup, evm in state.evms.items():
        write_without_quota(state, rollup, overwritten[rollup])
        state.development[f"development/reverted/{rollup}/{restores % RECENT_RESTORES}"] = evm.head.number
    return settings._replace(clock=clock._replace(set_ms=state.block.time_ms), restores=restores)


def edit_account(state: ChainState, edit: controls.EditAccount) -> None:
    """Change the state of a rollup's latest block, but not its header (A44)."""
    account, writes = state.evms[edit.rollup].get_account(edit.address), State()
    if edit.balance is not None:
        account = account._replace(balance=int.from_bytes(edit.balance))
    if edit.nonce is not None:
        account = account._replace(nonce=edit.nonce)
    if edit.code is not None:
        account = account._replace(code_hash=keccak(edit.code))
        for index, start in enumerate(range(0, len(edit.code), MAX_VALUE_BYTES)):
            writes[f"c/{account.code_hash.hex()}/{index}"] = edit.code[start : start + MAX_VALUE_BYTES]
    if edit.storage is not None:
        slot, value = edit.storage
        writes[f"s/{edit.address.hex()}/{slot.hex()}"] = value.lstrip(b"\0")
    writes[f"a/{edit.address.hex()}"] = b"" if account == Account() else account.to_bytes()
    write_without_quota(state, edit.rollup, writes)


def write_without_quota(state: ChainState, rollup: RollupId, writes: State) -> None:
    """Write to a rollup and update its size, in which the keys that record blocks do not count (A33, A44)."""
    counted = {key: value for key, value in writes.items() if key != "head" and not key.startswith("h/")}
    state.quotas.sizes[rollup] += measure_change(state.evms[rollup].state, counted)
    write_all(state.evms[rollup].state, writes)
