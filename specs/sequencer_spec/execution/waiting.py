"""The bound on how long a pending item blocks others, and its price (A25)."""

from __future__ import annotations

from collections.abc import Sequence

from sequencer_spec.execution.charges import Use, compute_surcharge
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.fees import count_excess_bytes, count_work
from sequencer_spec.execution.limits import (
    DECLARED_GAS_PER_WORK,
    EDGES_PER_ITEM,
    EXCESS_BYTES_PER_ITEM,
    WORK_PER_ITEM,
    list_backlog,
    list_partners,
    list_reached_limits,
)
from sequencer_spec.execution.meters import MIN_PRICE, count_duration, get_price
from sequencer_spec.execution.state import ChainState
from sequencer_spec.execution.transfers import MAX_IN_FLIGHT, count_sends
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.primitives import RollupId

FREE_TICKS = 3
FREE_KEYS = 8
KEYS_PER_ROLLUP = 256


def waits_elsewhere(state: ChainState, entry: LogEntry, rollup: RollupId) -> bool:
    """Return whether the item can wait for anything but the rollup's own executors (A25)."""
    is_embedded = rollup not in state.rollups.external
    has_deps = entry.bundle is not None and len(entry.bundle.deps) > 0
    return is_embedded or has_deps or len(entry.evm_rollups) > 0 or len(list_partners(state, entry, rollup)) > 0


def is_congested(state: ChainState, entry: LogEntry, rollup: RollupId) -> bool:
    """Return whether the earlier items make the rollup congested for `entry`, the newest one (A25)."""
    backlog = list_backlog(state, entry, rollup)
    if list_reached_limits(backlog, rollup, (state.parameters.max_pending_items_per_rollup + 1) // 2):
        return True
    sends = () if entry.bundle is None else count_sends(entry.bundle)
    if any(source == rollup and state.transfers.in_flight[source, to] > MAX_IN_FLIGHT // 2 for source, to in sends):
        return True
    if entry.is_joint and (entry.pending_deps or len(list_partners(state, entry, rollup)) > 1):
        taken_slots = sum(1 for other in backlog if other.is_joint)
        return 4 * taken_slots >= state.parameters.max_joint_bundles_per_rollup
    return False


def bound_blocking(state: ChainState, entry: LogEntry) -> None:
    """Lower the deadlines of a new pending item and of the items that block it (A25, A48)."""
    limit = state.tick + state.genesis.blocking_ticks
    for rollup in entry.rollups:
        for parent in entry.parents[rollup]:
            if waits_elsewhere(state, parent, rollup):
                parent.limit_deadline(limit)
        if is_congested(state, entry, rollup) and waits_elsewhere(state, entry, rollup):
            entry.limit_deadline(limit)
    if entry.evm_rollups:
        entry.limit_deadline(limit)


def bound_inherited_blocking(state: ChainState) -> None:
    """Apply the blocking limit of a continuation to the items that already block others (U4)."""
    for entry in state.entries:
        for rollup, parents in entry.parents.items():
            for parent in parents:
                if entry.is_deferred and waits_elsewhere(state, parent, rollup):
                    parent.limit_deadline(state.tick + state.genesis.blocking_ticks)


def compute_due_key_fee(state: ChainState, entry: LogEntry) -> int:
    """Return the key fee of a bundle that is decided now. Only an upgrade can raise it above the deposit (A25)."""
    if not entry.is_deferred:
        return 0
    return min(compute_key_fee(state, entry, state.tick - entry.tick - FREE_TICKS), entry.deposit)


def compute_key_fee(state: ChainState, entry: LogEntry, ticks: int) -> int:
    """Return the fee for holding a bundle's keys for this many ticks beyond the free ones (A25)."""
    assert entry.bundle is not None
    uses = list_key_uses(state, entry, ticks)
    lowest = state.parameters.fee_base * uses[0][2] if uses else 0
    return lowest + compute_surcharge(state, entry.bundle, uses)


def list_key_uses(state: ChainState, entry: LogEntry, ticks: int) -> list[Use]:
    """Return the same product of keys and ticks for each rollup on which the bundle waits elsewhere (A25)."""
    assert entry.bundle is not None
    blocking_limit = state.genesis.blocking_ticks
    held = {rollup: access for rollup, access in entry.access.items() if waits_elsewhere(state, entry, rollup)}
    k = sum(KEYS_PER_ROLLUP if access is None else len(access) for access in held.values())
    t = min(max(ticks, 0), blocking_limit)
    t1 = t if entry.needs_executors or entry.bundle.deps else 0
    t2 = t if all(entry.has_resolved_parents(rollup) for rollup in held) else blocking_limit
    return [(rollup, "keys", min(k, FREE_KEYS) * t1 + max(k - FREE_KEYS, 0) * t2) for rollup in held]


def count_held_keys(state: ChainState, entry: LogEntry) -> None:
    """Count the time for which a bundle pays a key fee, on the rollups where it has blocked an item (A54)."""
    age = state.tick - entry.tick
    ticks = min(max(age - FREE_TICKS, 0), state.genesis.blocking_ticks)
    for rollup in entry.rollups if ticks else ():
        is_blocking = any(each.is_deferred and entry in each.parents.get(rollup, ()) for each in state.entries)
        if is_blocking and waits_elsewhere(state, entry, rollup):
            count_duration(state, rollup, "keys", 1, ticks * state.parameters.idle_ms)


def count_slots(state: ChainState, entries: Sequence[LogEntry], rollup: RollupId) -> int:
    """Return the slots that some items take on a rollup, apart from their dependency edges (A54)."""
    slots, joint_slots = state.parameters.max_pending_items_per_rollup, state.parameters.max_joint_bundles_per_rollup
    work = sum(count_work(entry.bundle) for entry in entries)
    sends = [source for entry in entries if entry.bundle for source, _ in count_sends(entry.bundle).elements()]
    return max(
        len(entries),
        sum(each.is_joint for each in entries) * slots // joint_slots,
        work // WORK_PER_ITEM,
        work * DECLARED_GAS_PER_WORK * slots // state.parameters.evm_gas_burst if rollup in state.evms else 0,
        sends.count(rollup) * slots // MAX_IN_FLIGHT,
        sum(count_excess_bytes(each.bundle) for each in entries) // EXCESS_BYTES_PER_ITEM,
    )


def list_slot_uses(state: ChainState, entry: LogEntry, bundle: Bundle) -> list[Use]:
    """Return what a bundle pays for when it becomes pending (A54)."""
    periods = max(1, bundle.decide_within // state.genesis.blocking_ticks)
    uses = []
    for rollup in bundle.rollups:
        slots = count_slots(state, [entry], rollup)
        uses.append((rollup, "slots", slots if waits_elsewhere(state, entry, rollup) else slots * periods))
    return uses


def shorten_priced_waits(state: ChainState) -> None:
    """At the start of a block, bound the waits on the rollups whose slots or keys have a raised price (A54)."""
    for rollup in {rollup for entry in state.entries for rollup in entry.rollups}:
        if max(get_price(state, rollup, "slots"), get_price(state, rollup, "keys")) > MIN_PRICE:
            for entry in state.entries:
                if entry.bundle is not None and rollup in entry.access and waits_elsewhere(state, entry, rollup):
                    entry.limit_deadline(state.tick + state.genesis.blocking_ticks)


def count_occupied_slots(state: ChainState) -> None:
    """At the start of a block, count the backlog of each rollup that is at least a quarter full (A54)."""
    capacity = state.parameters.max_pending_items_per_rollup
    for rollup in {rollup for entry in state.entries for rollup in entry.rollups}:
        backlog = [each for each in state.entries if rollup in each.access and not each.is_resolved(rollup)]
        edges = sum(len(entry.parents[rollup]) for entry in backlog)
        slots = max(count_slots(state, backlog, rollup), edges // EDGES_PER_ITEM)
        if 4 * slots >= capacity:
            count_duration(state, rollup, "slots", min(slots, capacity), 1_000)
