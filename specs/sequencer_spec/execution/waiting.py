"""The bound on how long a pending item blocks others, and its price (A25)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from sequencer_spec.execution.charges import Use, compute_surcharge
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.fees import count_excess_bytes, count_work
from sequencer_spec.execution.legs import get_inputs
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
FREE_HEIGHTS = 9
MAX_BLOCKING_PERIODS = 3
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
    return any(source == rollup and state.transfers.in_flight[source, to] > MAX_IN_FLIGHT // 2 for source, to in sends)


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


def is_prompt(state: ChainState, entry: LogEntry) -> bool:
    """Return whether a bundle that is decided now has waited for no more blocks than the protocol needs (A25)."""
    free_heights = 2 * FREE_HEIGHTS if state.list_geth_rollups(entry.rollups) else FREE_HEIGHTS
    return not entry.has_expired and state.height - entry.block.height <= free_heights


def renew_descendants(state: ChainState, decided: LogEntry) -> None:
    """Give the bundles behind a decided one more time, unless its executors were slow (A25)."""
    has_certified_verdict = decided.needs_executors and not decided.verdicts.keys().isdisjoint(state.rollups.external)
    if decided.is_reversed or (has_certified_verdict and is_prompt(state, decided)):
        for entry in list_queue(state, decided):
            renew(state, entry)


def recover_from_timeout(state: ChainState, expired: LogEntry) -> None:
    """Leave the executors time for the new verdicts that the bundles behind a timeout need (A25)."""
    grace_period = state.genesis.min_decide_within
    has_lacked_time = any(
        rollup not in expired.verdicts and 0 < state.tick - known_tick < grace_period
        for rollup, known_tick in expired.ready.items()
    )
    for entry in list_queue(state, expired):
        answered = {rollup for rollup, _ in entry.certificates if rollup not in state.suspended}
        if answered.issuperset(entry.rollups):
            renew(state, entry)
        if has_lacked_time and entry.deadline < state.tick + grace_period:
            entry.deadline = state.tick
            entry.has_expired = True


def list_queue(state: ChainState, ancestor: LogEntry) -> list[LogEntry]:
    """Return the undecided bundles that need a verdict and have this ancestor on an external rollup (A25)."""
    queue = set()
    for rollup in ancestor.rollups:
        if rollup in state.rollups.external:
            descendants = {ancestor}
            for entry in state.entries:
                if not descendants.isdisjoint(entry.parents.get(rollup, ())):
                    descendants.add(entry)
                    queue.add(entry)
    return [entry for entry in state.undecided if entry in queue and entry.needs_executors]


def renew(state: ChainState, entry: LogEntry) -> None:
    """Restart the blocking limit of an undecided bundle, if it touches only external rollups (A25)."""
    if entry.bundle and not entry.has_expired and all(rollup in state.rollups.external for rollup in entry.rollups):
        limit = state.genesis.blocking_ticks
        latest = entry.tick + min(MAX_BLOCKING_PERIODS * limit, entry.bundle.decide_within)
        entry.deadline = max(entry.deadline, min(state.tick + limit, latest))


def list_deposit_ticks(state: ChainState, entry: LogEntry) -> dict[RollupId, int]:
    """Return the most ticks that a bundle can pay for, on each rollup where it waits elsewhere (A25)."""
    return {rollup: state.genesis.blocking_ticks for rollup in entry.access if waits_elsewhere(state, entry, rollup)}


def list_paid_ticks(state: ChainState, entry: LogEntry) -> dict[RollupId, int]:
    """Return the ticks that a bundle pays for if it is decided now, on each rollup where it waits elsewhere (A25)."""
    assert entry.bundle is not None
    ticks_pending = state.tick - entry.tick
    paid = {}
    for rollup, limit in list_deposit_ticks(state, entry).items():
        if is_prompt(state, entry) or ticks_pending <= FREE_TICKS:
            ticks = 0
        elif rollup in state.rollups.external and not get_inputs(entry.bundle, rollup):
            known_tick = entry.ready.get(rollup, state.tick)
            free_ticks = FREE_TICKS if known_tick == entry.tick else state.genesis.min_decide_within
            has_failed_in_chain = entry.is_reversed and any(entry.verdicts.values())
            ticks = max(state.tick - known_tick - free_ticks, 1 if has_failed_in_chain else 0)
        else:
            ticks = ticks_pending - FREE_TICKS
        paid[rollup] = min(ticks, limit)
    return paid


def compute_due_key_fee(state: ChainState, entry: LogEntry) -> int:
    """Return the key fee of a bundle that is decided now. Only an upgrade can raise it above the deposit (A25)."""
    if not entry.is_deferred:
        return 0
    return min(compute_key_fee(state, entry, list_paid_ticks(state, entry)), entry.deposit)


def compute_key_fee(state: ChainState, entry: LogEntry, ticks: Mapping[RollupId, int]) -> int:
    """Return the fee for holding a bundle's keys, given the paid ticks on each rollup (A25)."""
    assert entry.bundle is not None
    uses = list_key_uses(state, entry, ticks)
    lowest = state.parameters.fee_base * uses[0][2] if uses else 0
    return lowest + compute_surcharge(state, entry.bundle, uses)


def list_key_uses(state: ChainState, entry: LogEntry, ticks: Mapping[RollupId, int]) -> list[Use]:
    """Return the same product of keys and ticks for each rollup on which the bundle waits elsewhere (A25)."""
    assert entry.bundle is not None
    keys = {rollup: KEYS_PER_ROLLUP if access is None else len(access) for rollup, access in entry.access.items()}
    embedded = [rollup for rollup in ticks if rollup not in state.rollups.external]
    x = sum(keys[rollup] * ticks[rollup] for rollup in ticks if rollup not in embedded)
    k = sum(keys[rollup] for rollup in embedded)
    t = ticks[embedded[0]] if embedded else 0
    t1 = t if entry.needs_executors or entry.bundle.deps else 0
    t2 = t if all(entry.has_resolved_parents(rollup) for rollup in embedded) else state.genesis.blocking_ticks
    return [(rollup, "keys", x + min(k, FREE_KEYS) * t1 + max(k - FREE_KEYS, 0) * t2) for rollup in ticks]


def count_held_keys(state: ChainState, entry: LogEntry) -> None:
    """Count the time for which a bundle pays a key fee, on the rollups where it has blocked an item (A54)."""
    for rollup, ticks in list_paid_ticks(state, entry).items():
        is_blocking = any(each.is_deferred and entry in each.parents.get(rollup, ()) for each in state.entries)
        if is_blocking:
            count_duration(state, rollup, "keys", 1, ticks * state.parameters.idle_ms)


def count_slots(state: ChainState, entries: Sequence[LogEntry], rollup: RollupId) -> int:
    """Return the slots that some items take on a rollup, apart from their dependency edges (A54)."""
    slots = state.parameters.max_pending_items_per_rollup
    work = sum(count_work(entry.bundle) for entry in entries)
    sends = [source for entry in entries if entry.bundle for source, _ in count_sends(entry.bundle).elements()]
    return max(
        len(entries),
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
