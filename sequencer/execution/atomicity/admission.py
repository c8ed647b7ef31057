"""The stateful checks that a bundle or message delivery must pass at its position in the log (A3, A19).

The coordinator and dry runs share these checks. They are read-only, so a rejected item has no effect (A4). A dep is an
earlier item that a bundle requires to commit.

A bundle is an atomic group of legs, each a transaction on one rollup. A delivery credits a cross-rollup message to its
recipient.
"""

from __future__ import annotations

from sequencer.execution.atomicity import system_state
from sequencer.execution.atomicity.decisions import BlockDecisions, OutcomeWindow
from sequencer.execution.atomicity.outcome import BundleOutcome, ExecutionConfig
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.pending_table import PendingTable
from sequencer.execution.messaging import deliveries
from sequencer.execution.vm.interface import BlockContext
from sequencer.state.journal import Journal
from sequencer.types.bundle import Bundle
from sequencer.types.cross_rollup import MessageDelivery
from sequencer.types.outcome import Rejection, Status
from sequencer.types.primitives import Digest


class AdmissionChecks:
    """The admission checks for the block that is being executed."""

    def __init__(
        self,
        config: ExecutionConfig,
        block: BlockContext,
        system: Journal,
        table: PendingTable,
        window: OutcomeWindow,
        decisions: BlockDecisions,
    ) -> None:
        self._config = config
        self._block = block
        self._system = system
        self._table = table
        self._window = window
        self._decisions = decisions

    def check_bundle(self, index: int, bundle: Bundle, max_fee: int) -> PendingItem | Rejection:
        """Return a new `PendingItem` for the bundle at `index`, or the first failed check."""
        rejection = system_state.check_payer(self._system, bundle, self._block.height, max_fee)
        if rejection is not None:
            return rejection
        item = self._table.make_bundle_item(bundle, self._block, index)
        for dep in bundle.deps:
            item.deps[dep] = self._get_status(dep)
        rejection = self._table.check_capacity(item, self._config.parameters)
        if rejection is None:
            rejection = deliveries.check_sends(self._system.get, item.sends, self._table.would_wait(item))
        # A bundle on a suspended rollup aborts immediately, so it needs no capacity.
        if rejection is not None and self.find_suspension(bundle) is None:
            return rejection
        return item

    def check_delivery(self, index: int, delivery: MessageDelivery) -> PendingItem | Rejection:
        """Return a new `PendingItem` for the delivery at `index`, or the first failed check."""
        rejection = deliveries.check_delivery(self._system.get, delivery)
        if rejection is not None:
            return rejection
        item = self._table.make_delivery_item(delivery.message, self._block, index)
        return self._table.check_capacity(item, self._config.parameters) or item

    def find_suspension(self, bundle: Bundle) -> BundleOutcome | None:
        """Return an abort if the bundle touches a rollup that is suspended for missing a deadline (A13)."""
        if bundle.decide_within:
            for rollup in bundle.rollups:
                if system_state.get_suspension(self._system, rollup):
                    return BundleOutcome(Status.ABORT, f"SUSPENDED:{self._config.names[rollup]}", pays_full_fee=False)
        return None

    def find_failed_dep(self, bundle: Bundle) -> Digest | None:
        """Return the first dep that is aborted or unknown, if any (A16)."""
        return next((dep for dep in bundle.deps if self._get_status(dep) in (None, Status.ABORT)), None)

    def _get_status(self, item_id: Digest) -> Status | None:
        """Return a dep's status, or None if it is unknown or older than the outcome window."""
        if self._table.get_undecided(item_id) is not None:
            return Status.PENDING
        # mutant: unknown_dependency_accepted
        return self._decisions.get_status(item_id) or self._window.get_status(item_id)
