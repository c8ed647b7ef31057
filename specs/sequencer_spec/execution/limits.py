"""The pending limits, which bound each rollup's backlog of unresolved items (A3, A48)."""

from __future__ import annotations

from collections.abc import Sequence

from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.fees import count_excess_bytes, count_work
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.primitives import RollupId

WORK_PER_ITEM = 16
EDGES_PER_ITEM = 16
EXCESS_BYTES_PER_ITEM = 2_048
DECLARED_GAS_PER_WORK = 8_000


def check_pending_limits(state: ChainState, entry: LogEntry) -> str:
    """Refuse an item that would wait and hits a limit on one of its rollups, unless it is forced (A3, B8)."""
    if entry.is_forced or not entry.would_wait:
        return ""
    is_full = any(hits_limit(state, entry, rollup) for rollup in entry.rollups)
    return "PENDING_FULL" if is_full or any(hits_mixed_limit(state, each) for each in entry.evm_rollups) else ""


def list_backlog(state: ChainState, entry: LogEntry, rollup: RollupId) -> list[LogEntry]:
    """Return the rollup's unresolved items before the newest one, `entry` (A3)."""
    earlier = [other for other in state.entries if other is not entry and rollup in other.access]
    return [other for other in earlier if not other.is_resolved(rollup)]


def hits_limit(state: ChainState, entry: LogEntry, rollup: RollupId) -> bool:
    """Return whether one of the five limits both applies to the item and is hit (A3)."""
    backlog = list_backlog(state, entry, rollup)
    deliveries = sum(1 for each in backlog if each.transfer is not None)
    if entry.transfer is not None and deliveries < state.parameters.max_pending_items_per_rollup // 4:
        return False  # A19
    reached = list_reached_limits(backlog, rollup, state.parameters.max_pending_items_per_rollup)
    return (
        "items" in reached
        or hits_partner_share(state, entry, rollup, backlog)
        or ("work" in reached and count_work(entry.bundle) > WORK_PER_ITEM)
        or ("dependency_edges" in reached and len(entry.parents[rollup]) > 0)
        or ("excess_bytes" in reached and count_excess_bytes(entry.bundle) > 0)
    )


def list_reached_limits(backlog: Sequence[LogEntry], rollup: RollupId, max_items: int) -> list[str]:
    """Return the names of the limits that a backlog reaches if N is `max_items` (A3, A25)."""
    totals_and_shares = {
        "items": (len(backlog), 1),
        "work": (sum(count_work(each.bundle) for each in backlog), WORK_PER_ITEM),
        "dependency_edges": (sum(len(each.parents[rollup]) for each in backlog), EDGES_PER_ITEM),
        "excess_bytes": (sum(count_excess_bytes(each.bundle) for each in backlog), EXCESS_BYTES_PER_ITEM),
    }
    return [name for name, (total, share) in totals_and_shares.items() if total >= share * max_items]


def hits_partner_share(state: ChainState, entry: LogEntry, rollup: RollupId, backlog: Sequence[LogEntry]) -> bool:
    """Return whether a bundle hits the limit `partner_share` (A3)."""
    free_slots = state.parameters.max_pending_items_per_rollup - len(backlog)
    partners = list_partners(state, entry, rollup)
    others = [list_partners(state, other, rollup) for other in backlog]
    if len(partners) > 1:  # All such bundles count as having one common partner.
        return sum(1 for each in others if len(each) > 1) >= 3 * free_slots
    return len(partners) == 1 and others.count(partners) >= 3 * free_slots


def list_partners(state: ChainState, entry: LogEntry, rollup: RollupId) -> list[RollupId]:
    """Return the external rollups other than `rollup` that the item touches (A3)."""
    return [other for other in entry.rollups if other != rollup and other in state.rollups.external]


def hits_mixed_limit(state: ChainState, rollup: RollupId) -> bool:
    """Return whether the mixed bundles that wait on an embedded EVM rollup have a burst's worth of work (A48)."""
    work = sum(count_work(other.bundle) for other in state.undecided if rollup in other.access)
    return DECLARED_GAS_PER_WORK * work >= state.parameters.evm_gas_burst
