"""The coordinator's table of unresolved items, and the limits on its size (A3, A8, A9).

An item can wait for an external rollup's verdict, for a dep (an item that it explicitly requires) or for its ancestors
(earlier items with conflicting keys). It stays in the table until it is resolved, which means that it and all its
ancestors are decided. Items only wait for earlier items, so they cannot deadlock.

A new item passes through `make_item` and `check_capacity`, and then, if it has to wait, `defer`. That also
shortens the deadlines of the bundles that block it, which bounds the wait (A25).
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping
from enum import StrEnum
from operator import attrgetter

from pyrsistent import pmap
from pyrsistent.typing import PMap

from sequencer.execution.atomicity.access_index import AccessIndex
from sequencer.execution.atomicity.meters import Meters
from sequencer.execution.atomicity.origin import Origin
from sequencer.execution.atomicity.outcome import ExecutionConfig
from sequencer.execution.atomicity.pending_item import MULTIPLE_PARTNERS, Participant, PendingItem, compute_access
from sequencer.execution.atomicity.pending_record import ParticipantRecord, PendingRecord
from sequencer.execution.transfers.queues import MAX_IN_FLIGHT
from sequencer.protocol.items.bundle import GAS_PER_WORK, Bundle
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.lazy_map import LazyMap
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.pricing import MIN_PRICE, Resource
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.interface import BlockContext

EDGES_PER_SLOT = 16
"""A rollup's budget of dependency edges, as a multiple of `max_pending_items_per_rollup`."""
WORK_PER_SLOT = 16
"""A rollup's budget of work, as a multiple of `max_pending_items_per_rollup`. Items up to this weight are exempt."""
EXCESS_BYTES_PER_SLOT = 2_048
"""A rollup's budget of bytes in data entries, as a multiple of `max_pending_items_per_rollup`."""
DELIVERY_DIVISOR = 4
"""This part of `max_pending_items_per_rollup` is open to deliveries even if bundles fill the rollup (A19)."""
PARTNER_SHARE = 3
"""The number of joint bundles that one partner may have per free slot, which gives it three quarters of the slots."""

MAX_METERED_MS = 1_000
"""The most time that one block counts for occupied slots, so that a stalled network does not raise their price."""
_POSITION = attrgetter("position")


class PendingLimit(StrEnum):
    """The six limits on a rollup's unresolved items, in the order in which they are checked (A3)."""

    ITEMS = "items"
    JOINT_BUNDLES = "joint_bundles"
    """Bounds the bundles that touch an external rollup and at least one other rollup."""
    PARTNER_SHARE = "partner_share"
    """Prevents the joint bundles shared with one unresponsive external rollup, the partner, from taking all slots."""
    WORK = "work"
    """Bounds the execution that a single certificate can release."""
    DEPENDENCY_EDGES = "dependency_edges"
    """Bounds the size of the pending records, which list each item's direct ancestors."""
    EXCESS_BYTES = "excess_bytes"
    """Bounds the memory that large waiting bundles occupy."""


def count_slots(
    parameters: Parameters,
    *,
    items: int,
    joint_bundles: int,
    work: int,
    excess_bytes: int,
    edges: int = 0,
    sends: int = 0,
    is_embedded_evm: bool = False,
) -> int:
    """Return the largest part of a limit that some items take, as a part of `max_pending_items_per_rollup` (A54).

    Every limit that waiting items can exhaust must appear here. Otherwise they could do so at the lowest price.
    """
    capacity = parameters.max_pending_items_per_rollup
    return max(
        items,
        joint_bundles * capacity // parameters.max_joint_bundles_per_rollup,
        work // WORK_PER_SLOT,
        excess_bytes // EXCESS_BYTES_PER_SLOT,
        edges // EDGES_PER_SLOT,
        sends * capacity // MAX_IN_FLIGHT,
        work * GAS_PER_WORK * capacity // parameters.evm_gas_burst if is_embedded_evm else 0,
    )


class RollupBacklog:
    """The unresolved items of one rollup, with one counter per `PendingLimit`."""

    def __init__(self, is_external: bool) -> None:
        self.is_external = is_external
        self.index = AccessIndex()
        self.undecided: dict[Digest, PendingItem] = {}
        """In log order."""
        self.item_count = 0
        """Includes aborted items that still have an unresolved ancestor."""
        self.delivery_count = 0
        self.joint_count = 0
        self.joint_count_by_partner: Counter[RollupId | None] = Counter()
        self.edge_count = 0
        self.work = 0
        self.excess_bytes = 0
        self.send_count = 0

    def add(self, participant: Participant) -> None:
        self.index.add(participant)
        self.item_count += 1
        self.delivery_count += participant.item.transfer is not None
        self.joint_count += participant.item.is_joint
        self.joint_count_by_partner[participant.find_partner()] += participant.item.is_joint
        self.edge_count += len(participant.ancestors)
        self.work += participant.item.work
        self.excess_bytes += participant.item.excess_bytes
        self.send_count += participant.send_count
        if participant.item.status is Status.PENDING:
            self.undecided[participant.item.id] = participant.item

    def remove(self, participant: Participant) -> None:
        self.index.remove(participant)
        self.item_count -= 1
        self.delivery_count -= participant.item.transfer is not None
        self.joint_count -= participant.item.is_joint
        self.joint_count_by_partner[participant.find_partner()] -= participant.item.is_joint
        self.edge_count -= len(participant.ancestors)
        self.work -= participant.item.work
        self.excess_bytes -= participant.item.excess_bytes
        self.send_count -= participant.send_count

    def is_congested(self, participant: Participant, parameters: Parameters) -> bool:
        """Return whether capacity is too scarce to let a new item keep its whole deadline (A25)."""
        item = participant.item
        # Such a bundle can wait for a dead rollup while it uses up the partner share of live ones (A3).
        evades_share = item.get_pending_dep() is not None or participant.find_partner() == MULTIPLE_PARTNERS
        if item.is_joint and evades_share and 4 * self.joint_count >= parameters.max_joint_bundles_per_rollup:
            return True
        slots = max(
            self.item_count,
            self.work // WORK_PER_SLOT,
            self.edge_count // EDGES_PER_SLOT,
            self.excess_bytes // EXCESS_BYTES_PER_SLOT,
        )
        # mutant: congestion_ignored
        return 2 * slots >= parameters.max_pending_items_per_rollup

    def find_exceeded_limit(self, participant: Participant, parameters: Parameters) -> PendingLimit | None:
        """Return the first limit that excludes a new item. This uses only counters, so a rejection is cheap."""
        max_items = parameters.max_pending_items_per_rollup
        if participant.item.transfer is not None and self.delivery_count < max_items // DELIVERY_DIVISOR:
            return None
        if self.item_count >= max_items:
            return PendingLimit.ITEMS
        if participant.item.is_joint:
            free_slots = parameters.max_joint_bundles_per_rollup - self.joint_count
            if free_slots <= 0:
                return PendingLimit.JOINT_BUNDLES
            partner = participant.find_partner()
            if partner is not None and self.joint_count_by_partner[partner] >= PARTNER_SHARE * free_slots:
                return PendingLimit.PARTNER_SHARE
        if participant.item.work > WORK_PER_SLOT and self.work >= WORK_PER_SLOT * max_items:
            return PendingLimit.WORK
        if participant.runs_last and self.work * GAS_PER_WORK >= parameters.evm_gas_burst:
            return PendingLimit.WORK
        if participant.unresolved_ancestors and self.edge_count >= EDGES_PER_SLOT * max_items:
            return PendingLimit.DEPENDENCY_EDGES
        if participant.item.excess_bytes and self.excess_bytes >= EXCESS_BYTES_PER_SLOT * max_items:
            return PendingLimit.EXCESS_BYTES
        return None


_EMPTY_BACKLOG = RollupBacklog(is_external=False)


class PendingTable:
    """All items that are unresolved on at least one rollup, indexed by id, rollup, deadline and dep."""

    def __init__(self, config: ExecutionConfig) -> None:
        self._config = config
        self._secured = config.security.rollups
        self._tracers = {
            rollup: config.vm_factories[rollup](StateTree())
            for rollup, external in config.is_external.items()
            if not external
        }
        self.items: dict[Digest, PendingItem] = {}
        """In log order. An aborted item stays while it has unresolved ancestors, to keep the graph connected."""
        self.rollups = LazyMap(config.is_external, lambda rollup: RollupBacklog(config.is_external[rollup]))
        self._due: defaultdict[int, list[PendingItem]] = defaultdict(list)
        """Undecided items by deadline, in log order. One that inherited its deadline is decided before it is due."""
        self._dependents: defaultdict[Digest, dict[Digest, PendingItem]] = defaultdict(dict)
        """Undecided bundles by the id of each dep that they wait for, in log order."""
        self._records: PMap[Digest, PendingRecord] = pmap()
        """Persistent, so that a block pays only for the records that it changes, while queries read the old ones."""
        self._changes: set[Digest] = set()

    def get_undecided(self, item_id: Digest) -> PendingItem | None:
        """Return the item if it is in the table and undecided."""
        item = self.items.get(item_id)
        if item is not None and item.status is Status.PENDING:
            return item
        return None

    def get_resolved_heights(self) -> dict[RollupId, Height]:
        """Return the height before the oldest undecided item of each rollup that has one (A11)."""
        backlogs = {
            rollup: queue.undecided.values() for rollup, queue in self.rollups.created.items() if queue.undecided
        }
        return {rollup: next(iter(items)).context.height - 1 for rollup, items in backlogs.items()}

    def drop_empty_backlogs(self) -> None:
        """Forget the rollups without items, so that later blocks do not visit them."""
        self.rollups.created = {rollup: queue for rollup, queue in self.rollups.created.items() if queue.item_count}

    def meter_slots(self, meters: Meters) -> None:
        """Count the slots that were occupied since the previous block, on the rollups that are a quarter full (A54)."""
        capacity = self._config.parameters.max_pending_items_per_rollup
        for rollup, backlog in self.rollups.created.items() if self.items else ():
            slots = count_slots(
                self._config.parameters,
                items=backlog.item_count,
                joint_bundles=backlog.joint_count,
                work=backlog.work,
                excess_bytes=backlog.excess_bytes,
                edges=backlog.edge_count,
                sends=backlog.send_count,
                is_embedded_evm=rollup in self._config.evm_rollups,
            )
            if 4 * slots >= capacity:
                meters.add_duration(rollup, Resource.SLOTS, min(slots, capacity), MAX_METERED_MS)

    def shorten_priced_waits(self, meters: Meters, tick: int) -> None:
        """Apply the blocking limit to the bundles on each rollup whose slots or keys have a raised price (A54).

        A bundle pays the prices of its admission. With a long deadline, it could go on raising them without paying.
        """
        limit = tick + self._config.blocking_ticks
        for rollup, backlog in self.rollups.created.items() if self.items else ():
            if not backlog.undecided:
                continue
            # mutant: long_wait_keeps_lowest_price
            if max(meters.get_price(rollup, Resource.SLOTS), meters.get_price(rollup, Resource.KEYS)) > MIN_PRICE:
                for item in backlog.undecided.values():
                    if item.deadline > limit and item.bundle is not None and item.participants[rollup].waits_elsewhere:
                        self._shorten_deadline(item, limit)

    def get_records(self) -> Mapping[Digest, PendingRecord]:
        """Return the records by id, which later changes do not affect. It is the same object until an item changes."""
        for item_id in self._changes:
            item = self.items.get(item_id)
            self._records = self._records.set(item_id, item.make_record()) if item else self._records.discard(item_id)
        self._changes.clear()
        return self._records

    def is_independent(self, bundle: Bundle) -> bool:
        """Return whether the bundle certainly cannot wait and needs no capacity. This check ignores keys to be fast."""
        if bundle.is_system:
            return True
        if bundle.decide_within or bundle.deps or bundle.declared_gas or bundle.sends:
            return False
        has_backlog = self.items and any(self.rollups[rollup].item_count for rollup in bundle.rollups)
        return not has_backlog and bundle.legs[0].rollup not in self._secured

    def make_item(self, body: Bundle | Transfer, context: BlockContext, index: int, tick: int) -> PendingItem:
        """Build the state of a bundle or a delivery without adding it to the table."""
        item = PendingItem(body, context, index, tick)
        for rollup in body.rollups if isinstance(body, Bundle) else (body.destination,):
            participant = item.participants[rollup] = self.make_participant(item, rollup)
            # mutant: ancestors_untracked.2
            participant.unresolved_ancestors = int(self.rollups[rollup].index.has_conflict(participant.access))
        return item

    def make_participant(self, item: PendingItem, rollup: RollupId) -> Participant:
        """Build the item's state on one rollup, without ancestors."""
        # The size of a witness depends on the whole state, so steps must run in the order of the log (W2).
        # mutant: steps_overtake
        access = None if rollup in self._secured else compute_access(item, rollup, self._tracers.get(rollup))
        participant = Participant(item, rollup, self.rollups[rollup].is_external, access)
        if item.bundle is not None:
            participant.runs_last = rollup in self._config.evm_rollups
            item.is_mixed |= participant.runs_last
            item.needs_no_verdict = participant.is_external and not item.can_time_out
        return participant

    def defer(self, item: PendingItem, congested: Container[RollupId] = ()) -> None:
        """Add a new item that has to wait, and shorten the deadlines of the bundles that block it (A25)."""
        self._find_ancestors(item)
        limit = item.tick + self._config.blocking_ticks
        self._set_horizons(item, limit)
        if item.is_mixed:
            item.deadline = min(item.deadline, limit)
        for rollup, participant in item.participants.items():
            for ancestor in participant.unlinked_ancestors:
                # mutant: blocking_unbounded
                if ancestor.item.deadline > limit and ancestor.waits_elsewhere:
                    self._shorten_deadline(ancestor.item, limit)
            is_congested = self.rollups[rollup].is_congested(participant, self._config.parameters)
            if (is_congested or rollup in congested) and participant.waits_elsewhere:
                item.deadline = min(item.deadline, limit)
        self.add(item)

    def apply_blocking_limit(self, tick: int) -> None:
        """Shorten the deadline of every item that blocks another one, as if it had started to block at `tick` (U4).

        `defer` shortens only the deadlines of direct ancestors, and relies on their own ancestors being due no later.
        """
        limit = tick + self._config.blocking_ticks
        for item in self.items.values():
            is_blocking = any(holder.dependents and holder.waits_elsewhere for holder in item.participants.values())
            if is_blocking and item.deadline > limit:
                self._shorten_deadline(item, limit)

    def _shorten_deadline(self, item: PendingItem, deadline: int) -> None:
        if item.status is Status.PENDING:
            self._unindex_deadline(item)
            item.deadline = deadline
            item.invalidate_record()
            insort(self._due[deadline], item, key=_POSITION)

    def _find_ancestors(self, item: PendingItem) -> None:
        """Look up a new item's direct ancestors.

        There can be thousands, so this is done only for an item that will be added. Otherwise an attacker could trigger
        the search repeatedly with items that never count against the limits.
        """
        for rollup, participant in item.participants.items():
            # mutant: ancestors_untracked.1
            participant.unlinked_ancestors = self.rollups[rollup].index.find_ancestors(participant.access)
            if participant.unlinked_ancestors:
                participant.ancestors = dict.fromkeys([ancestor.item.id for ancestor in participant.unlinked_ancestors])
                participant.unresolved_ancestors = len(participant.unlinked_ancestors)

    def _set_horizons(self, item: PendingItem, limit: int) -> None:
        """Propagate deadlines. An item that cannot time out inherits the latest deadline that it waits for (A8)."""
        horizons = {}
        for participant in item.participants.values():
            horizon = max([ancestor.horizon for ancestor in participant.unlinked_ancestors], default=0)
            horizons[participant] = horizon if participant.is_external else min(horizon, limit)
        if not item.can_time_out:
            dep_deadlines = [found.deadline for dep in item.deps if (found := self.get_undecided(dep)) is not None]
            item.deadline = max([item.deadline, *horizons.values(), *dep_deadlines])
        for participant, horizon in horizons.items():
            participant.horizon = max(item.deadline, horizon)

    def check_capacity(self, item: PendingItem) -> Rejection | None:
        """Return a rejection that names the limit if a new item would wait and one of its rollups is full."""
        # mutant: pending_limits_ignored
        if not item.would_wait:
            return None
        for rollup, participant in item.participants.items():
            limit = self.rollups[rollup].find_exceeded_limit(participant, self._config.parameters)
            if limit is not None:
                detail = f"rollup {rollup} has reached the pending limit '{limit}'; retry later"
                return Rejection(Reason.PENDING_FULL, "item.body", detail)
        return None

    def count_free_slots(self, bundle: Bundle, rollup: RollupId) -> int:
        """Return how many bundles like this one, which needs a verdict, the rollup's limits still admit (O12).

        This errs upwards if their dependency edges would run out, because those depend on their keys.
        """
        parameters = self._config.parameters
        max_items = parameters.max_pending_items_per_rollup
        backlog = self.rollups.created.get(rollup, _EMPTY_BACKLOG)
        # Each pair has what is left of one limit, and how much of it one such bundle takes.
        limits = [(max_items - backlog.item_count, 1), (EDGES_PER_SLOT * max_items - backlog.edge_count, 1)]
        if len(bundle.rollups) > 1:
            free_slots = parameters.max_joint_bundles_per_rollup - backlog.joint_count
            limits.append((free_slots, 1))
            partners = [other for other in bundle.rollups if other != rollup and self._config.is_external.get(other)]
            if partners:
                taken = backlog.joint_count_by_partner[partners[0] if len(partners) == 1 else MULTIPLE_PARTNERS]
                limits.append((PARTNER_SHARE * free_slots - taken, PARTNER_SHARE + 1))
        if bundle.work > WORK_PER_SLOT:
            limits.append((WORK_PER_SLOT * max_items - backlog.work, bundle.work))
        if rollup in self._config.evm_rollups:
            limits.append((parameters.evm_gas_burst - backlog.work * GAS_PER_WORK, bundle.work * GAS_PER_WORK))
        if bundle.excess_bytes:
            limits.append((EXCESS_BYTES_PER_SLOT * max_items - backlog.excess_bytes, bundle.excess_bytes))
        return max(0, min(-(-left // usage) for left, usage in limits))

    def is_quarter_full(self, rollup: RollupId) -> bool:
        """Return whether the rollup's items take at least a quarter of one of its limits."""
        parameters = self._config.parameters
        backlog = self.rollups.created.get(rollup, _EMPTY_BACKLOG)
        if rollup in self._config.evm_rollups and 4 * backlog.work * GAS_PER_WORK >= parameters.evm_gas_burst:
            return True
        slots = count_slots(
            parameters,
            items=backlog.item_count,
            joint_bundles=backlog.joint_count,
            work=backlog.work,
            excess_bytes=backlog.excess_bytes,
        )
        return 4 * slots >= parameters.max_pending_items_per_rollup

    def add(self, item: PendingItem) -> None:
        """Add an item that is later in the log than all others. Only a restored item can already be decided."""
        self.items[item.id] = item
        item.changes = self._changes
        item.invalidate_record()
        is_pending = item.status is Status.PENDING
        for participant in item.participants.values():
            if is_pending or participant.unresolved_ancestors:
                self.rollups[participant.rollup].add(participant)
                for ancestor in participant.unlinked_ancestors:
                    ancestor.dependents.append(participant)
            else:
                participant.is_resolved = True
            participant.unlinked_ancestors = []
        if is_pending:
            self._due[item.deadline].append(item)
            for dep, status in item.deps.items():
                if status is Status.PENDING:
                    self._dependents[dep][item.id] = item

    def find_due(self, tick: int) -> PendingItem | None:
        """Return the undecided item that is first in the log among those whose deadline is at most `tick`, if any."""
        firsts = (items[0] for deadline, items in self._due.items() if deadline <= tick)
        return min(firsts, key=_POSITION, default=None)

    def on_decided(self, item: PendingItem) -> list[PendingItem]:
        """Tell the items that wait for a newly decided one, and return those that may now be decidable."""
        for rollup in item.participants:
            del self.rollups[rollup].undecided[item.id]
        self._unindex_deadline(item)
        self._unindex_deps(item)
        item.invalidate_record()
        affected = list(self._dependents.pop(item.id, {}).values())
        for dependent in affected:
            dependent.deps[item.id] = item.status
        return affected + self._resolve(item)

    def _unindex_deadline(self, item: PendingItem) -> None:
        due = self._due[item.deadline]
        del due[bisect_left(due, item.position, key=_POSITION)]
        if not due:
            del self._due[item.deadline]

    def _unindex_deps(self, item: PendingItem) -> None:
        for dep, status in item.deps.items():
            if status is Status.PENDING and dep in self._dependents:
                self._dependents[dep].pop(item.id, None)
                if not self._dependents[dep]:
                    del self._dependents[dep]

    def _resolve(self, item: PendingItem) -> list[PendingItem]:
        """Resolve a decided item wherever its ancestors are resolved, and return the undecided items that it frees.

        A freed item that has already aborted is resolved in turn. An item leaves the table with its last participant.
        """
        ready = [participant for participant in item.participants.values() if participant.unresolved_ancestors == 0]
        freed = []
        while ready:
            participant = ready.pop()
            self.rollups[participant.rollup].remove(participant)
            participant.is_resolved, outcome = True, participant.make_outcome()
            if all(other.is_resolved for other in participant.item.participants.values()):
                del self.items[participant.item.id]
            for dependent in participant.dependents:
                dependent.on_ancestor_resolved(outcome)
                if dependent.unresolved_ancestors == 0:
                    if dependent.item.status is Status.PENDING:
                        freed.append(dependent.item)
                    else:
                        ready.append(dependent)
            participant.dependents = []
        return freed


def restore_table(config: ExecutionConfig, records: Iterable[PendingRecord]) -> PendingTable:
    """Rebuild a table from its records, which must be in log order."""
    table = PendingTable(config)
    for record in records:
        item = PendingItem(record.body, BlockContext(record.height, record.time_ms), record.index, record.tick)
        item.deadline = record.deadline
        item.status = record.status
        item.fee = record.fee
        item.deposit = record.deposit
        item.origin = Origin.FORCED if record.is_forced else Origin.BATCH
        for stored in record.participants:
            _restore_participant(table, item, stored)
        if record.bundle is not None and record.status is Status.PENDING:
            pending_deps = [dep for dep in record.bundle.deps if table.get_undecided(dep) is not None]
            # The remaining deps have committed, because a failed dep would have aborted the bundle.
            item.deps = dict.fromkeys(pending_deps, Status.PENDING)
        table.add(item)
    return table


def _restore_participant(table: PendingTable, item: PendingItem, stored: ParticipantRecord) -> None:
    rollup = stored.rollup
    participant = item.participants[rollup] = table.make_participant(item, rollup)
    participant.horizon = stored.horizon
    participant.known_tick = stored.known_tick
    participant.certificates = {attestation.assumption: attestation for attestation in stored.certificates}
    for ancestor_id, status, assumption in stored.ancestors:
        if status is not None and assumption is not None:
            participant.ancestors[ancestor_id] = (ancestor_id, status, assumption)
        else:
            participant.ancestors[ancestor_id] = None
            participant.unlinked_ancestors.append(table.items[ancestor_id].participants[rollup])
    participant.unresolved_ancestors = len(participant.unlinked_ancestors)
