"""The clock and the test controls of a development network (A43, A44)."""

from collections.abc import Sequence
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.encoding import U64, DecodeError, decode, encode
from sequencer_spec.execution.evm import snapshots
from sequencer_spec.execution.evm.fragments import remove_fragments, store_fragment
from sequencer_spec.execution.evm.rollup import Account, EvmRollup, make_evm_rollup, seal_block
from sequencer_spec.execution.evm.snapshots import Clock
from sequencer_spec.execution.layout import MS_PER_SECOND, split_into_chunks
from sequencer_spec.execution.legs import find_writes
from sequencer_spec.execution.meters import compute_gas_excess
from sequencer_spec.execution.quotas import measure_change
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.vm import Writes, write_all
from sequencer_spec.item_checks import RejectedError, check_control_rules, check_mined_item
from sequencer_spec.types import control as controls
from sequencer_spec.types.control import MAX_SECONDS, Control, Fragment, Trigger
from sequencer_spec.types.item import CheckedItem
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import RollupId

SETTINGS_KEY = "development/settings"


class Settings(NamedTuple):
    """What controls have changed. Every other network has the defaults (A44h)."""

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
    """Return the clock, the mining mode and the other settings that test controls have changed (A44h)."""
    stored = state.development.get(SETTINGS_KEY)
    return decode(stored, Settings) if isinstance(stored, bytes) else Settings()


def start_pinned_clock(state: ChainState) -> None:
    """At the start of height 1, set the clock to the time of the latest pin if there is one (A56)."""
    if state.height == 1 and state.amended_genesis.pins:
        clock = Clock(value_ms=get_head_time(state), set_ms=state.block.time_ms)
        state.development[SETTINGS_KEY] = encode(Settings(clock))


def read_clock(state: ChainState, settings: Settings) -> int:
    """Return the clock's time in milliseconds, which is the sequencer's until a control moves it (A43)."""
    value_ms, set_ms, is_stopped = settings.clock
    elapsed_ms = 0 if is_stopped or settings.step is not None else state.block.time_ms - set_ms
    return min(value_ms + elapsed_ms, MS_PER_SECOND * MAX_SECONDS)


def get_block_time(state: ChainState, settings: Settings, interval: int = 0) -> int:
    """Return the clock's time for the next EVM block in milliseconds, after any step (A43, A44g)."""
    if settings.clock.is_stopped:
        return read_clock(state, settings)
    step = interval or settings.step or 0
    return min(read_clock(state, settings) + MS_PER_SECOND * step, MS_PER_SECOND * MAX_SECONDS)


def get_head_time(state: ChainState) -> int:
    """Return the latest timestamp of any EVM rollup in milliseconds, to which a control can set the clock (A44g)."""
    return max((MS_PER_SECOND * evm.head.timestamp for evm in state.evms.values()), default=0)


def is_exclusive(control: Control | Fragment) -> bool:
    """Return whether a control keeps Ethereum transactions out of its block (A44c)."""
    if isinstance(control, Fragment):
        return control.is_last
    return not isinstance(control, controls.MineItems)


def admit_control(state: ChainState, control: Control | Fragment) -> FailureReason:
    """Make this the control of its block, or return why it aborts (A44c)."""
    if isinstance(control, Fragment):
        return admit_fragment(state, control)

    has_content = state.has_inbox_item or any(evm.included or evm.has_deposits for evm in state.evms.values())
    if state.control is not None or (has_content and is_exclusive(control)):
        return "BUSY"
    if isinstance(control, controls.TakeSnapshot) and control.id != get_settings(state).snapshots + 1:
        return "BUSY"
    if isinstance(control, controls.RestoreSnapshot) and not snapshots.has_snapshot(state, control.id):
        return "NO_SNAPSHOT"
    if isinstance(control, controls.Reset) and state.amended_genesis.predecessor is not None:
        return "NO_SNAPSHOT"

    state.control = control
    state.excludes_transactions = is_exclusive(control)
    return NO_FAILURE


def admit_fragment(state: ChainState, fragment: Fragment) -> FailureReason:
    """Store a fragment, or return why it aborts. The last one stands for the whole control (A44f)."""
    if not store_fragment(state, fragment):
        return "BUSY"
    if not fragment.is_last:
        return NO_FAILURE

    try:
        control = decode(remove_fragments(state), Control)
        check_control_rules(control, state.amended_genesis)
    except DecodeError, RejectedError:
        return "BAD_CONTROL"
    return admit_control(state, control)


def list_mined_items(state: ChainState) -> list[tuple[bytes, CheckedItem]]:
    """Return the items that the block's control appends to it (A44e)."""
    if not isinstance(state.control, controls.MineItems):
        return []

    mined: list[tuple[bytes, CheckedItem]] = []
    for item in state.control.items:
        checked = check_mined_item(item, state.amended_genesis)
        if checked is not None:
            mined.append((item, checked))
    return mined


def end_development_block(state: ChainState) -> None:
    """Apply the block's control, or else seal the EVM blocks that are due (A43, A44).

    Changed settings are then stored. While a snapshot exists, so are the values that this height has overwritten,
    unless it has restored a snapshot.
    """
    before = get_settings(state)
    if state.control is None:
        after = seal_due_blocks(state, before)
    else:
        after = apply_control(state, before, state.control)

    if after != before:
        state.development[SETTINGS_KEY] = encode(after)
    if not isinstance(state.control, controls.RestoreSnapshot):
        snapshots.record_overwritten_values(state)


def seal_due_blocks(state: ChainState, settings: Settings, trigger: Trigger = Trigger.AUTOMATIC) -> Settings:
    """Seal a block in the call groups that have content, or everywhere if the interval or the trigger says so (A44e).

    Return the settings with the new clock and the end of the next interval.
    """
    interval_ms = settings.interval_ms
    now_ms = state.block.time_ms
    ended_intervals = 0
    if interval_ms > 0 and now_ms >= settings.due_ms:
        ended_intervals = (now_ms - settings.due_ms) // interval_ms + 1
    elif trigger is Trigger.INTERVAL and settings.due_ms - now_ms <= interval_ms:
        ended_intervals = 1

    settings = settings._replace(due_ms=settings.due_ms + ended_intervals * interval_ms)

    seals_all = ended_intervals > 0 or trigger is not Trigger.AUTOMATIC
    rollups = [rollup for rollup, evm in state.evms.items() if seals_all or has_content_in_group(evm)]
    return mine(state, settings, rollups) if rollups else settings


def has_content_in_group(evm: EvmRollup) -> bool:
    """Return whether a rollup, or one that it can call, has a transaction or a deposit at this height (A43)."""
    return any(member.included or member.has_deposits for member in (evm, *evm.call_group.values()))


def mine(state: ChainState, settings: Settings, rollups: Sequence[RollupId], interval: int = 0) -> Settings:
    """Seal one block on each rollup, and let the clock continue from its time (A43, A44e)."""
    time_ms = get_block_time(state, settings, interval)
    for rollup in rollups:
        evm = state.evms[rollup]
        state.sealed[rollup] = seal_block(evm, time_ms // MS_PER_SECOND, compute_gas_excess(state, rollup))

    if settings.clock.is_stopped or time_ms != read_clock(state, settings):
        return settings._replace(clock=Clock(time_ms, state.block.time_ms, is_stopped=False))
    return settings


def apply_control(state: ChainState, settings: Settings, control: Control) -> Settings:
    """Apply a control after the items of its block, and return the new settings (A44)."""
    now_ms = state.block.time_ms
    match control:
        case controls.TakeSnapshot():
            clock = settings.clock._replace(value_ms=read_clock(state, settings))
            snapshots.add_snapshot(state, control.id, clock)
            return settings._replace(snapshots=control.id)
        case controls.RestoreSnapshot():
            return restore_snapshot(state, settings, control.id)
        case controls.EditAccounts(rollup, edits):
            for edit in edits:
                edit_account(state, rollup, edit)
            return settings
        case controls.IncreaseTime(duration):
            clock = Clock(read_clock(state, settings) + MS_PER_SECOND * duration, now_ms, settings.clock.is_stopped)
            return settings._replace(clock=clock)
        case controls.SetTime(timestamp, is_exact):
            return settings._replace(clock=Clock(MS_PER_SECOND * timestamp, now_ms, is_exact))
        case controls.Mine(count, interval):
            for _ in range(count):
                settings = mine(state, settings, list(state.evms), interval)
            return settings
        case controls.SetMining(is_automatic, interval_ms):
            return settings._replace(is_automatic=is_automatic, interval_ms=interval_ms, due_ms=now_ms + interval_ms)
        case controls.MineItems(_, trigger):
            return seal_due_blocks(state, settings, trigger)
        case controls.SetStep(step):
            return set_step(state, settings, step)
        case controls.EditChain():
            edit_chain(state, control)
            return settings
        case controls.Reset():
            return reset(state, settings)


def set_step(state: ChainState, settings: Settings, step: int | None) -> Settings:
    """Set the clock's step. A running clock that gets one goes back to the latest block's timestamp (A44g)."""
    if settings.clock.is_stopped:
        return settings._replace(step=step)

    clock_ms = read_clock(state, settings)
    if step is not None:
        clock_ms = min(clock_ms, get_head_time(state))
    return settings._replace(clock=Clock(clock_ms, state.block.time_ms), step=step)


def restore_snapshot(state: ChainState, settings: Settings, snapshot_id: int) -> Settings:
    """Return the EVM rollups and the clock to a snapshot (A44d)."""
    clock, overwritten = snapshots.discard_snapshots(state, snapshot_id)
    for rollup in state.evms:
        write_without_quota(state, rollup, overwritten[rollup])
    return settings._replace(clock=clock._replace(set_ms=state.block.time_ms), restores=settings.restores + 1)


def reset(state: ChainState, settings: Settings) -> Settings:
    """Return the EVM rollups to block 0, set the clock, and discard all snapshots (A44d)."""
    snapshots.discard_snapshots(state, first_id=1)
    for rollup, evm in state.evms.items():
        first = make_evm_rollup(state.amended_genesis.get_rollup(rollup), state.amended_genesis)
        write_without_quota(state, rollup, find_writes(evm.state, first.state))

    is_real_time = settings.step is None and not state.amended_genesis.pins  # A56
    clock_ms = state.block.time_ms if is_real_time else get_head_time(state)
    clock = Clock(clock_ms, state.block.time_ms)
    return settings._replace(clock=clock, restores=settings.restores + 1, resets=settings.resets + 1)


def edit_chain(state: ChainState, edit: controls.EditChain) -> None:
    """Apply a test control that changes a rollup's chain settings (A44)."""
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
    """Apply a test control's edit of an account to the state of a rollup's latest block, whose header stays (A44)."""
    account = state.evms[rollup].get_account(edit.address)
    writes: Writes = {}
    if edit.balance is not None:
        account = account._replace(balance=int.from_bytes(edit.balance))
    if edit.nonce is not None:
        account = account._replace(nonce=edit.nonce)

    if edit.code is not None:
        account = account._replace(code_hash=keccak(edit.code))
        for index, chunk in enumerate(split_into_chunks(edit.code)):
            writes[f"c/{account.code_hash.hex()}/{index}"] = chunk

    for slot, value in edit.storage:
        writes[f"s/{edit.address.hex()}/{slot.hex()}"] = value.lstrip(b"\0")

    writes[f"a/{edit.address.hex()}"] = b"" if account == Account() else account.to_bytes()
    write_without_quota(state, rollup, writes)


def write_without_quota(state: ChainState, rollup: RollupId, writes: Writes) -> None:
    """Apply a control's writes, which no quota refuses. The keys that record blocks have no size (A44, A33)."""
    counted = {key: value for key, value in writes.items() if key != "head" and not key.startswith("h/")}
    state.quotas.sizes[rollup] += measure_change(state.evms[rollup].state, counted)
    write_all(state.evms[rollup].state, writes)
