"""Apply the stateful checks at an item's position, in their order. # A3 A13 A19

Nothing here changes anything: an item that is refused leaves no trace.
"""

from __future__ import annotations

from sequencer.execution.atomicity import system_state
from sequencer.execution.atomicity.decisions import BlockDecisions, OutcomeWindow
from sequencer.execution.atomicity.outcome import BundleOutcome, ExecutionConfig
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.pending_table import PendingTable
from sequencer.execution.messaging import deliveries
from sequencer.execution.vm.builtin.conditions import BlockContext
from sequencer.state.journal import Journal
from sequencer.types.bundle import Bundle
from sequencer.types.cross_rollup import MessageDelivery
from sequencer.types.outcome import Rejection, Status
from sequencer.types.primitives import Digest


class AdmissionChecks:
    """Who is taken in at one position of one block."""

    def __init__(
        self,
        rules: ExecutionConfig,
        block: BlockContext,
        system: Journal,
        table: PendingTable,
        window: OutcomeWindow,
        decisions: BlockDecisions,
    ) -> None:
        self._rules = rules
        self._block = block
        self._system = system
        self._table = table
        self._window = window
        self._decisions = decisions

    def check_bundle(self, index: int, bundle: Bundle, hold: int) -> PendingItem | Rejection:
        """Return what the bundle is at this position, or why it is not taken in."""
        rejection = system_state.check_payer(self._system, bundle, self._block.height, hold)
        if rejection is not None:
            return rejection
        entry = self._table.make_bundle_item(bundle, self._block, index)
        for dep in bundle.deps:
            entry.deps[dep] = self._get_status(dep)
        rejection = self._table.check_capacity(entry, self._rules.parameters)
        if rejection is None:
            rejection = deliveries.check_sends(self._system.get, entry.sends, self._table.would_wait(entry))
        if rejection is not None and self.find_suspension(bundle) is None:
            return rejection
        return entry

    def check_delivery(self, index: int, delivery: MessageDelivery) -> PendingItem | Rejection:
        """Return what the delivery is at this position, or why it has no effect."""
        rejection = deliveries.check_delivery(self._system.get, delivery)
        if rejection is not None:
            return rejection
        entry = self._table.make_delivery_item(delivery.message, self._block, index)
        return self._table.check_capacity(entry, self._rules.parameters) or entry

    def find_suspension(self, bundle: Bundle) -> BundleOutcome | None:
        """A suspended rollup makes nobody wait: its bundles abort where they stand. # A13"""
        if bundle.decide_within:
            for rollup in bundle.rollups:
                if system_state.get_suspension(self._system, rollup):
                    return BundleOutcome(Status.ABORT, f"SUSPENDED:{self._rules.names[rollup]}", pays_full_fee=False)
        return None

    def find_failed_dep(self, bundle: Bundle) -> Digest | None:
        """Return the first dep that has not committed and is not waited for, or None. # A16"""
        return next((dep for dep in bundle.deps if self._get_status(dep) in (None, Status.ABORT)), None)

    def _get_status(self, item_id: Digest) -> Status | None:
        """Return how a dep stands; None if it is unknown or was decided too long ago. # A16"""
        if self._table.get_undecided(item_id) is not None:
            return Status.PENDING
        # mutant: unknown_dependency_accepted
        return self._decisions.get_status(item_id) or self._window.get_status(item_id)
