"""Keep what is not settled: in log order, by rollup, by deadline and by what waits for it. # A8 A9 A16

Entries rest on earlier ones only, so nothing here can wait in a circle.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping

from sequencer.execution.atomicity.access_index import AccessIndex
from sequencer.execution.atomicity.pending_item import Participant, PendingItem, compute_access
from sequencer.execution.atomicity.pending_record import ParticipantRecord, PendingRecord
from sequencer.execution.atomicity.system_state import compute_hold
from sequencer.execution.vm.builtin.conditions import BlockContext
from sequencer.types.bundle import Bundle
from sequencer.types.cross_rollup import CrossRollupMessage
from sequencer.types.outcome import Reason, Rejection, Status
from sequencer.types.parameters import Parameters
from sequencer.types.primitives import Digest, Height, RollupId

EDGES_PER_SLOT = 16
"""Direct ancestors that the unsettled items of a rollup may have on average before the last one comes.

Describing them costs as much. Those of the last one are not asked for: that would be work for who may be refused.
"""

WORK_PER_SLOT = 16
"""What running the unsettled items of a rollup may take on average before the last heavier one comes: a single
certificate can set all of them free. # A3"""
PARTNER_SHARE = 3
"""Joint bundles of a rollup with the same partner that there may be per place that is left free. # A3"""


class RollupBacklog:
    """What is not settled on one rollup."""

    def __init__(self, is_external: bool) -> None:
        self.is_external = is_external
        self.index = AccessIndex()
        self.undecided: dict[Digest, PendingItem] = {}
        """In log order."""
        self.item_count = 0
        """Undecided items, and aborted ones that rest on something here which is not settled."""
        self.joint_count = 0
        """Of these, bundles that touch a split rollup and more than one rollup."""
        self.joint_count_by_partner: Counter[RollupId | None] = Counter()
        """The same ones by the other split rollup that they touch."""
        self.edge_count = 0
        """Direct ancestors of all these, as at their admission."""
        self.work = 0
        """What running all these takes."""

    def add(self, place: Participant) -> None:
        """List a place that is not settled."""
        self.index.add(place)
        self.item_count += 1
        self.joint_count += place.item.is_joint
        self.joint_count_by_partner[place.find_partner()] += place.item.is_joint
        self.edge_count += len(place.ancestors)
        self.work += place.item.work
        if place.item.status is Status.PENDING:
            self.undecided[place.item.id] = place.item

    def remove(self, place: Participant) -> None:
        """Forget a place that is settled."""
        self.index.remove(place)
        self.item_count -= 1
        self.joint_count -= place.item.is_joint
        self.joint_count_by_partner[place.find_partner()] -= place.item.is_joint
        self.edge_count -= len(place.ancestors)
        self.work -= place.item.work


class PendingTable:
    """Every item that is not settled on all its rollups."""

    def __init__(self, is_external: Mapping[RollupId, bool]) -> None:
        self.items: dict[Digest, PendingItem] = {}
        """In log order; those decided already are links between others."""
        self.rollups = {rollup: RollupBacklog(split) for rollup, split in is_external.items()}
        self._due: defaultdict[Height, dict[Digest, PendingItem]] = defaultdict(dict)
        """What is undecided, by deadline and then in log order."""
        self._dependents: defaultdict[Digest, dict[Digest, PendingItem]] = defaultdict(dict)
        """What is undecided, by the deps that it waits for and then in log order."""

    def get_undecided(self, item_id: Digest) -> PendingItem | None:
        """Return the entry, or None if there is none or it is decided."""
        entry = self.items.get(item_id)
        return entry if entry is not None and entry.status is Status.PENDING else None

    def get_resolved_height(self, rollup: RollupId, height: Height) -> Height:
        """Return the highest height up to `height` at or below which no item of the rollup is undecided. # A11"""
        oldest = next(iter(self.rollups[rollup].undecided.values()), None)
        return height if oldest is None else min(height, oldest.context.height - 1)

    def is_independent(self, bundle: Bundle) -> bool:
        """Tell whether the bundle surely waits for nothing: on no rollup, and for no dep."""
        if bundle.decide_within:
            return False
        if not self.items:
            return True
        is_alone = all(self.rollups[rollup].item_count == 0 for rollup in bundle.rollups)
        return is_alone and not any(dep in self.items for dep in bundle.deps)

    def make_bundle_item(self, bundle: Bundle, context: BlockContext, index: int) -> PendingItem:
        """Return what a bundle would be at this position; of ancestors it knows only whether there are any."""
        entry = PendingItem(bundle, None, context, index)
        for rollup in bundle.rollups:
            self._add_participant(entry, rollup)
        return entry

    def make_delivery_item(self, message: CrossRollupMessage, context: BlockContext, index: int) -> PendingItem:
        """Return what a delivery would be at this position: an item of the destination alone. # A19"""
        entry = PendingItem(None, message, context, index)
        self._add_participant(entry, message.destination)
        return entry

    def _add_participant(self, entry: PendingItem, rollup: RollupId) -> None:
        listed = self.rollups[rollup]
        place = entry.participants[rollup] = Participant(
            entry, rollup, listed.is_external, compute_access(entry, rollup)
        )
        # mutant: ancestors_untracked.2
        place.unresolved_ancestors = int(listed.index.has_conflict(place.access))

    def find_ancestors(self, entry: PendingItem) -> None:
        """Let an entry of `make_entry` rest on its ancestors, of which there may be thousands.

        So this is for what will be listed: whatever ends at its position is listed nowhere, and may come again at once.
        """
        for rollup, place in entry.participants.items():
            # mutant: ancestors_untracked.1
            place.unlinked_ancestors = self.rollups[rollup].index.find_ancestors(place.access)
            if place.unlinked_ancestors:
                place.ancestors = dict.fromkeys([ancestor.item.id for ancestor in place.unlinked_ancestors])
                place.unresolved_ancestors = len(place.unlinked_ancestors)
        self._set_horizons(entry)

    def _set_horizons(self, entry: PendingItem) -> None:
        """A bundle of native rollups alone has no deadline but that of what it waits for. # A8"""
        horizons = {
            place: max([ancestor.horizon for ancestor in place.unlinked_ancestors], default=0)
            for place in entry.participants.values()
        }
        # mutant: embedded_bundle_times_out.2
        if not entry.can_time_out:
            waited = [found.deadline for dep in entry.deps if (found := self.get_undecided(dep)) is not None]
            entry.deadline = max([entry.deadline, *horizons.values(), *waited])
        for place, horizon in horizons.items():
            place.horizon = max(entry.deadline, horizon)

    def check_capacity(self, entry: PendingItem, parameters: Parameters) -> Rejection | None:
        """Return why an entry of `make_entry` that would wait finds no room, or None. # A3"""
        full = next((rollup for rollup, place in entry.participants.items() if self._is_full(place, parameters)), None)
        # mutant: pending_limits_ignored
        if full is None or not self.would_wait(entry):
            return None
        return Rejection(Reason.PENDING_FULL, "item.body", f"rollup {full} has as many open items as are allowed")

    def _is_full(self, place: Participant, parameters: Parameters) -> bool:
        """Tell whether the place would be one too many, by counts alone: its own ancestors are found later."""
        listed = self.rollups[place.rollup]
        if listed.item_count >= parameters.max_pending_items_per_rollup:
            return True
        if place.item.is_joint:
            free = parameters.max_joint_bundles_per_rollup - listed.joint_count
            partner = place.find_partner()
            # mutant: partner_share_ignored
            if free <= 0 or (partner is not None and listed.joint_count_by_partner[partner] >= PARTNER_SHARE * free):
                return True
        if place.item.work > WORK_PER_SLOT and listed.work >= WORK_PER_SLOT * parameters.max_pending_items_per_rollup:
            return True
        has_links_left = listed.edge_count < EDGES_PER_SLOT * parameters.max_pending_items_per_rollup
        return not has_links_left and place.unresolved_ancestors > 0

    def would_wait(self, entry: PendingItem) -> bool:
        """Tell whether an entry of `make_entry` can be decided only later than at its position. # A3"""
        return entry.can_time_out or entry.get_pending_dep() is not None or not entry.is_ready

    def add(self, entry: PendingItem) -> None:
        """List an entry of `make_entry`, the newest of all, as far as it is not settled."""
        self.items[entry.id] = entry
        is_pending = entry.status is Status.PENDING
        for place in entry.participants.values():
            if is_pending or place.unresolved_ancestors:
                self.rollups[place.rollup].add(place)
                for ancestor in place.unlinked_ancestors:
                    ancestor.dependents.append(place)
            else:
                place.is_resolved = True
            place.unlinked_ancestors = []
        if is_pending:
            # mutant: embedded_bundle_times_out.1
            if entry.can_time_out:
                self._due[entry.deadline][entry.id] = entry
            for dep, status in entry.deps.items():
                if status is Status.PENDING:
                    self._dependents[dep][entry.id] = entry

    def find_due(self, height: Height) -> PendingItem | None:
        """Return the first undecided entry in log order whose deadline is `height`, or None."""
        return next(iter(self._due[height].values()), None) if height in self._due else None

    def on_decided(self, entry: PendingItem) -> list[PendingItem]:
        """Note that a listed entry has its outcome; return those that have it as a dep."""
        for rollup in entry.participants:
            del self.rollups[rollup].undecided[entry.id]
        self._unindex_deadline(entry)
        self._unindex_deps(entry)
        entry.invalidate_record()
        return list(self._dependents.pop(entry.id, {}).values())

    def _unindex_deadline(self, entry: PendingItem) -> None:
        """Drop what is decided at once: deadlines lie up to 256 heights ahead."""
        due = self._due.get(entry.deadline, {})
        due.pop(entry.id, None)
        if not due:
            self._due.pop(entry.deadline, None)

    def _unindex_deps(self, entry: PendingItem) -> None:
        """Drop what is decided at once here, too: its other deps may be open as long."""
        for dep, status in entry.deps.items():
            if status is Status.PENDING and dep in self._dependents:
                self._dependents[dep].pop(entry.id, None)
                if not self._dependents[dep]:
                    del self._dependents[dep]

    def resolve(self, place: Participant) -> list[Participant]:
        """Forget a place that is settled; return those that rest on it."""
        self.rollups[place.rollup].remove(place)
        place.is_resolved = True
        entry = place.item
        if all(each.is_resolved for each in entry.participants.values()):
            del self.items[entry.id]
        followers, place.dependents = place.dependents, []
        return followers


def restore_table(
    is_external: Mapping[RollupId, bool], records: Iterable[PendingRecord], parameters: Parameters
) -> PendingTable:
    """Return the table that described itself in `records`, which are in log order."""
    table = PendingTable(is_external)
    for record in records:
        entry = PendingItem(record.bundle, record.message, BlockContext(record.height, record.time_ms), record.index)
        entry.deadline, entry.status = record.deadline, record.status
        if record.bundle is not None and record.status is Status.PENDING:
            entry.held_fee = compute_hold(record.bundle, parameters)
            open_deps = [dep for dep in record.bundle.deps if table.get_undecided(dep) is not None]
            entry.deps = dict.fromkeys(open_deps, Status.PENDING)  # the others have committed, or it were decided
        for described in record.participants:
            _restore_participant(table, entry, described)
        table.add(entry)
    return table


def _restore_participant(table: PendingTable, entry: PendingItem, described: ParticipantRecord) -> None:
    """A place with nothing unsettled before it, of an entry that is decided, is settled itself."""
    rollup = described.rollup
    access, is_external = compute_access(entry, rollup), table.rollups[rollup].is_external
    place = entry.participants[rollup] = Participant(entry, rollup, is_external, access)
    place.horizon, place.known_height = described.horizon, described.known_height
    place.certificates = {statement.assumption: statement for statement in described.certificates}
    for ancestor_id, status, assumption in described.ancestors:
        if status is not None and assumption is not None:
            place.ancestors[ancestor_id] = (ancestor_id, status, assumption)
        else:
            place.ancestors[ancestor_id] = None
            place.unlinked_ancestors.append(table.items[ancestor_id].participants[rollup])
    place.unresolved_ancestors = len(place.unlinked_ancestors)
