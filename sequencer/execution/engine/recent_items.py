"""Look up an item that is pending or was recently decided."""

from collections.abc import Iterable, Sequence
from itertools import islice

from sequencer.execution.atomicity.decision_records import MAX_REPORTED_WAITS, DecidedHeight, DecidedItem, OutcomeWindow
from sequencer.execution.atomicity.pending_record import PendingRecord
from sequencer.execution.engine.explanations import AncestorWait, ExplanationTable
from sequencer.execution.engine.history import StateVersion
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, RollupId


class RecentItems:
    """The pending items and the recent outcomes after the latest executed block, by item id."""

    def __init__(self, version: StateVersion, decided: Iterable[DecidedHeight]) -> None:
        self._pending_by_id = version.pending_by_id
        self.outcomes = OutcomeWindow()
        for height in decided:
            self.outcomes.append(height)
        self.explanations = ExplanationTable()

    def advance(self, version: StateVersion, decided_height: DecidedHeight, decided: Sequence[DecidedItem]) -> None:
        """Record which items the next block has decided, and which it has left pending."""
        self._pending_by_id = version.pending_by_id
        self.outcomes.append(decided_height)
        for item in decided:
            self.explanations.add(item)

    def get_pending(self, item_id: Digest) -> PendingRecord | None:
        """Return the item's record if it is undecided."""
        record = self._pending_by_id.get(item_id)
        if record is not None and record.status is Status.PENDING:
            return record
        return None

    def is_waiting_on(self, bundle_id: Digest, rollup: RollupId) -> bool:
        """Return whether an undecided bundle has a leg on the rollup."""
        record = self.get_pending(bundle_id)
        return record is not None and record.bundle is not None and rollup in record.bundle.rollups

    def is_assumption_final(self, bundle_id: Digest, rollup: RollupId) -> bool:
        """Return whether all outcomes and inputs that a rollup's verdict on a pending bundle needs are known (A9c)."""
        record = self.get_pending(bundle_id)
        participants = () if record is None else record.participants
        return any(participant.rollup == rollup and participant.known_tick is not None for participant in participants)

    def get_waits(self, bundle_id: Digest) -> tuple[AncestorWait, ...]:
        """Return the first conflicting items that a pending or recently decided bundle had to wait for."""
        record = self.get_pending(bundle_id)
        if record is None:
            return self.explanations.get_waits(bundle_id)
        waits = (
            AncestorWait(participant.rollup, ancestor.id)
            for participant in record.participants
            for ancestor in participant.ancestors
        )
        return tuple(islice(waits, MAX_REPORTED_WAITS))
