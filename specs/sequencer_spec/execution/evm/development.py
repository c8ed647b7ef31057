"""The clock and the test controls of a development network (A43, A44)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.encoding import U64, DecodeError, decode, encode
from sequencer_spec.execution.evm import snapshots
from sequencer_spec.execution.evm.parts import remove_parts, store_part
from sequencer_spec.execution.evm.rollup import Account, EvmRollup, make_evm_rollup, seal_block
from sequencer_spec.execution.evm.snapshots import Clock
from sequencer_spec.execution.legs import find_writes
from sequencer_spec.execution.meters import compute_gas_excess
from sequencer_spec.execution.quotas import measure_change
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import State, write_all
from sequencer_spec.item_checks import RejectedError, check_control_rules, check_mined_item
from sequencer_spec.types import control as controls
from sequencer_spec.types.control import MAX_SECONDS, Control, Part, Trigger
from sequencer_spec.types.item import CheckedItem
from sequencer_spec.types.primitives import MAX_VALUE_BYTES, RollupId

SETTINGS_KEY = "development/settings"


class Settings(NamedTuple):
    """What controls have changed. Every other network has the defaults."""

    clock: Clock = Clock()
    is_automatic: bool = True
    interval_ms: U64 = 0
    due_ms: U64 = 0
    step: U64 | None = None
    snapshots: U64 = 0
    restores: U64 = 0
    """Includes the resets."""
    resets: U64 = 0


def get_settings(state: ChainState) -> Settings:
    """Return the settings in the system state (A44)."""
    stored = state.development.get(SETTINGS_KEY)
    return decode(stored, Settings) if isinstance(stored, bytes) else Settings()


def start_pinned_clock(state: ChainState) -> None:
    """At the start of height 1, set the clock to the time of the latest pin if there is one (A56)."""
    if state.height == 1 and state.genesis.pins:
        state.development[SETTINGS_KEY] = encode(Settings(Clock(get_head_time(state), state.block.time_ms)))


def read_clock(state: ChainState, settings: Settings) -> int:
    """Return the clock's time in milliseconds, which is the sequencer's until a control moves it (A43)."""
    value_ms, set_ms, is_stopped = settings.clock
    elapsed_ms = 0 if is_stopped or settings.step is not None else state.block.time_ms - set_ms
    return min(value_ms + elapsed_ms, 1_000 * MAX_SECONDS)


def get_block_time(state: ChainState, settings: Settings, interval: int = 0) -> int:
    """Return the time of the next EVM block in milliseconds (A43, A44)."""
    if settings.clock.is_stopped:
        return read_clock(state, settings)
    return min(read_clock(state, settings) + 1_000 * (interval or settings.step or 0), 1_000 * MAX_SECONDS)


def get_head_time(state: ChainState) -> int:
    """Return the greatest timestamp of the rollups' latest blocks in milliseconds (A44)."""
    return max((1_000 * evm.head.timestamp for evm in state.evms.values()), default=0)


def is_exclusive(control: Control | Part) -> bool:
    """Return whether a control keeps Ethereum transactions out of its block (A44)."""
    return control.is_last if isinstance(control, Part) else not isinstance(control, controls.MineItems)


def admit_control(state: ChainState, control: Control | Part) -> str:
    """Make this the control of its block, or return why it aborts (A44)."""
    if isinstance(control, Part):
        return admit_part(state, control)
    has_content = state.has_inbox_item or any(evm.included or evm.has_deposits for evm in state.evms.values())
    if state.control is not None or (has_content and is_exclusive(control)):
        return "BUSY"
    if isinstance(control, controls.TakeSnapshot) and control.id != get_settings(state).snapshots + 1:
        return "BUSY"
    if isinstance(control, controls.RestoreSnapshot) and not snapshots.has_snapshot(state, control.id):
        return "NO_SNAPSHOT"
    if isinstance(control, controls.Reset) and state.genesis.predecessor is not None:
        return "NO_SNAPSHOT"
    state.control, state.excludes_transactions = control, is_exclusive(control)
    return ""


def admit_part(state: ChainState, part: Part) -> str:
    """Store a part, or return why it aborts. The last one stands for the whole control (A44)."""
    if not store_part(state, part):
        return "BUSY"
    if not part.is_last:
        return ""
    try:
        control = decode(remove_parts(state), Control)
        check_control_rules(control, state.genesis)
    except (DecodeError, RejectedError):
        return "BAD_CONTROL"
    return admit_control(state, control)


def list_mined_items(state: ChainState) -> list[tuple[bytes, CheckedItem]]:
    """Return the items that the block's control appends to it (A44)."""
    named = state.control.items if isinstance(state.control, controls.MineItems) else ()
    return [(item, checked) for item in named if (checked := check_mined_item(item, state.genesis)) is not None]


def end_development_block(state: ChainState) -> None:
    """Apply the block's control, or else seal the EVM blocks that are due (A43, A44)."""
    before = get_settings(state)
    after = seal_due_blocks(state, before) if state.control is None else apply_control(state, before, state.control)
    if after != before:
        state.development[SETTINGS_KEY] = encode(after)
    if not isinstance(state.control, controls.RestoreSnapshot):
        snapshots.record_overwritten_values(state)


def seal_due_blocks(state: ChainState, settings: Settings, trigger: Trigger = Trigger.AUTOMATIC) -> Settings:
    """Seal a block in the call groups that have content, or everywhere if the interval or the trigger says so (A44)."""
    interval_ms, now_ms, ended = settings.interval_ms, state.block.time_ms, 0
    if interval_ms > 0 and now_ms >= settings.due_ms:
        ended = (now_ms - settings.due_ms) // interval_ms + 1
    elif trigger is Trigger.INTERVAL and settings.due_ms - now_ms <= interval_ms:
        ended = 1
    settings = settings._replace(due_ms=settings.due_ms + ended * interval_ms)
    seals_all = ended > 0 or trigger is not Trigger.AUTOMATIC
    rollups = [rollup for rollup, evm in state.evms.items() if seals_all or has_content_in_group(evm)]
    return mine(state, settings, rollups) if rollups else settings


def has_content_in_group(evm: EvmRollup) -> bool:
    """Return whether a rollup, or one that it can call, has a transaction or a deposit at this height (A43)."""
    return any(member.included or member.has_deposits for member in (evm, *evm.call_group.values()))


def mine(state: ChainState, settings: Settings, rollups: Sequence[RollupId], interval: int = 0) -> Settings:
    """Seal one block on each rollup, and let the clock continue from its time (A43, A44)."""
    time_ms = get_block_time(state, settings, interval)
    for rollup in rollups:
        evm = state.evms[rollup]
        state.sealed[rollup] = seal_block(evm, time_ms // 1_000, compute_gas_excess(state, rollup))
    if settings.clock.is_stopped or time_ms != read_clock(state, settings):
        return settings._replace(clock=Clock(time_ms, state.block.time_ms, False))
    return settings


def apply_control(state: ChainState, settings: Settings, control: Control) -> Settings:
    """Apply a control after the items of its block, and return the new settings (A44)."""
    now_ms = state.block.time_ms
    match control:
        case controls.TakeSnapshot():
            snapshots.add_snapshot(state, control.id, settings.clock._replace(value_ms=read_clock(state, settings)))
            return settings._replace(snapshots=control.id)
        case controls.RestoreSnapshot():
            return restore_snapshot(state, settings, control.id)
        case controls.EditAccounts(rollup, edits):
            for edit in edits:
                edit_account(state, rollup, edit)
            return settings
        case controls.IncreaseTime(duration):
            clock = Clock(read_clock(state, settings) + 1_000 * duration, now_ms, settings.clock.is_stopped)
            return settings._replace(clock=clock)
        case controls.SetTime(timestamp, is_exact):
            return settings._replace(clock=Clock(1_000 * timestamp, now_ms, is_exact))
        case controls.Mine(count, interval):
            for _ in range(count):
                settings = mine(state, settings, list(state.evms), interval)
            return settings
        case controls.SetMining(is_automatic, interval_ms):
            return settings._replace(is_automatic=is_automatic, interval_ms=interval_ms, due_ms=now_ms + interval_ms)
        case controls.MineItems(_, trigger):
            return seal_due_blocks(state, settings, trigger)
        case controls.SetStep(step):
            clock_ms = read_clock(state, settings)
            clock = Clock(clock_ms if step is None else min(clock_ms, get_head_time(state)), now_ms)
            return settings._replace(clock=settings.clock if settings.clock.is_stopped else clock, step=step)
        case controls.EditChain():
            edit_chain(state, control)
            return settings
        case controls.Reset():
            return reset(state, settings)


def restore_snapshot(state: ChainState, settings: Settings, snapshot_id: int) -> Settings:
    """Return the EVM rollups and the clock to a snapshot (A44)."""
    clock, overwritten = snapshots.discard_snapshots(state, snapshot_id)
    for rollup in state.evms:
        write_without_quota(state, rollup, overwritten[rollup])
    return settings._replace(clock=clock._replace(set_ms=state.block.time_ms), restores=settings.restores + 1)


def reset(state: ChainState, settings: Settings) -> Settings:
    """Return the EVM rollups to block 0, set the clock, and discard all snapshots (A44)."""
    snapshots.discard_snapshots(state, 1)
    for rollup, evm in state.evms.items():
        first = make_evm_rollup(state.genesis.get_rollup(rollup), state.genesis)
        write_without_quota(state, rollup, find_writes(evm.state, first.state))
    is_real_time = settings.step is None and not state.genesis.pins  # A56
    clock = Clock(state.block.time_ms if is_real_time else get_head_time(state), state.block.time_ms)
    return settings._replace(clock=clock, restores=settings.restores + 1, resets=settings.resets + 1)


def edit_chain(state: ChainState, edit: controls.EditChain) -> None:
    """Change a rollup's chain settings (A44)."""
    evm = state.evms[edit.rollup]
    chain = evm.settings
    if edit.coinbase is not None:
        chain = chain._replace(coinbase=edit.coinbase)
    if edit.gas_limit is not None:
        chain = chain._replace(gas_limit=edit.gas_limit)
    if edit.base_fee is not None:
        chain = chain._replace(base_fee=(evm.head.number + 1, edit.base_fee))
    write_without_quota(state, edit.rollup, {"settings": encode(chain)})


def edit_account(state: ChainState, rollup: RollupId, edit: controls.AccountEdit) -> None:
    """Change the state of a rollup's latest block, but not its header (A44)."""
    account, writes = state.evms[rollup].get_account(edit.address), State()
    if edit.balance is not None:
        account = account._replace(balance=int.from_bytes(edit.balance))
    if edit.nonce is not None:
        account = account._replace(nonce=edit.nonce)
    if edit.code is not None:
        account = account._replace(code_hash=keccak(edit.code))
        for index, start in enumerate(range(0, len(edit.code), MAX_VALUE_BYTES)):
            writes[f"c/{account.code_hash.hex()}/{index}"] = edit.code[start : start + MAX_VALUE_BYTES]
    for slot, value in edit.storage:
        writes[f"s/{edit.address.hex()}/{slot.hex()}"] = value.lstrip(b"\0")
    writes[f"a/{edit.address.hex()}"] = b"" if account == Account() else account.to_bytes()
    write_without_quota(state, rollup, writes)


def write_without_quota(state: ChainState, rollup: RollupId, writes: State) -> None:
    """Write to a rollup and update its size, in which the keys that record blocks do not count (A33, A44)."""
    counted = {key: value for key, value in writes.items() if key != "head" and not key.startswith("h/")}
    state.quotas.sizes[rollup] += measure_change(state.evms[rollup].state, counted)
    write_all(state.evms[rollup].state, writes)
