"""The pending limits, which bound each rollup's backlog of unresolved items (A3c, A48)."""

from collections.abc import Sequence

from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.fees import DECLARED_GAS_PER_WORK, count_excess_bytes, count_work
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import RollupId

WORK_PER_ITEM = 16
EDGES_PER_ITEM = 16
EXCESS_BYTES_PER_ITEM = 2_048
PARTNER_BUNDLES_PER_FREE_SLOT = 3
DELIVERY_SHARE_DIVISOR = 4


def check_pending_limits(state: ChainState, entry: LogEntry) -> FailureReason:
    """Reject an item that would wait and hits a pending limit on one of its rollups, unless it is forced (A3c, B8)."""
    if entry.is_forced or not entry.would_wait:
        return NO_FAILURE

    if any(hits_limit(state, entry, rollup) for rollup in entry.rollups):
        return "PENDING_FULL"
    if any(hits_mixed_limit(state, rollup) for rollup in entry.evm_rollups):
        return "PENDING_FULL"
    return NO_FAILURE


def list_backlog(state: ChainState, entry: LogEntry, rollup: RollupId) -> list[LogEntry]:
    """Return the rollup's unresolved items before the newest one, `entry` (A3c)."""
    earlier = [other for other in state.entries if other is not entry and rollup in other.access]
    return [other for other in earlier if not other.is_resolved(rollup)]


def hits_limit(state: ChainState, entry: LogEntry, rollup: RollupId) -> bool:
    """Return whether one of the five pending limits both applies to the item and is hit (A3c)."""
    backlog = list_backlog(state, entry, rollup)
    max_items = state.parameters.max_pending_items_per_rollup

    deliveries = sum(1 for other in backlog if other.transfer is not None)
    if entry.transfer is not None and deliveries < max_items // DELIVERY_SHARE_DIVISOR:
        return False  # Bundles cannot take this room from deliveries (A19b).

    reached = list_reached_limits(backlog, rollup, max_items)
    return (
        "items" in reached
        or hits_partner_share(state, entry, rollup, backlog)
        or ("work" in reached and count_work(entry.bundle) > WORK_PER_ITEM)
        or ("dependency_edges" in reached and len(entry.direct_ancestors[rollup]) > 0)
        or ("excess_bytes" in reached and count_excess_bytes(entry.bundle) > 0)
    )


def list_reached_limits(backlog: Sequence[LogEntry], rollup: RollupId, max_items: int) -> list[str]:
    """Return the names of the pending limits that a backlog reaches if N is `max_items` (A3c)."""
    reached = []
    if len(backlog) >= max_items:
        reached.append("items")
    if sum(count_work(entry.bundle) for entry in backlog) >= WORK_PER_ITEM * max_items:
        reached.append("work")
    if sum(len(entry.direct_ancestors[rollup]) for entry in backlog) >= EDGES_PER_ITEM * max_items:
        reached.append("dependency_edges")
    if sum(count_excess_bytes(entry.bundle) for entry in backlog) >= EXCESS_BYTES_PER_ITEM * max_items:
        reached.append("excess_bytes")
    return reached


def hits_partner_share(state: ChainState, entry: LogEntry, rollup: RollupId, backlog: Sequence[LogEntry]) -> bool:
    """Return whether the backlog has so many bundles with this bundle's partner that `partner_share` is hit (A3c)."""
    partners = list_partners(state, entry, rollup)
    if not partners:
        return False

    backlog_partners = [list_partners(state, other, rollup) for other in backlog]
    if len(partners) == 1:
        with_same_partner = backlog_partners.count(partners)
    else:  # All bundles with several partners count as having one common partner.
        with_same_partner = sum(1 for other_partners in backlog_partners if len(other_partners) > 1)

    free_slots = state.parameters.max_pending_items_per_rollup - len(backlog)
    return with_same_partner >= PARTNER_BUNDLES_PER_FREE_SLOT * free_slots


def list_partners(state: ChainState, entry: LogEntry, rollup: RollupId) -> list[RollupId]:
    """Return the external rollups other than `rollup` that the item touches (A3c)."""
    return [other for other in entry.rollups if other != rollup and other in state.rollups.external]


def hits_mixed_limit(state: ChainState, rollup: RollupId) -> bool:
    """Return whether the mixed bundles that wait on an embedded EVM rollup have a burst's worth of work (A48)."""
    work = sum(count_work(other.bundle) for other in state.undecided if rollup in other.access)
    return DECLARED_GAS_PER_WORK * work >= state.parameters.evm_gas_burst
