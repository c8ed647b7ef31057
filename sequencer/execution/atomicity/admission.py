"""The stateful checks that a bundle or message delivery must pass at its position in the log (A3, A19).

The coordinator and dry runs share these checks. They are read-only, so a rejected item has no effect (A4). A dep is an
earlier item that a bundle requires to commit.
"""

from __future__ import annotations

from sequencer.execution.atomicity.decisions import BlockDecisions, OutcomeWindow
from sequencer.execution.atomicity.gas_budget import get_available_gas
from sequencer.execution.atomicity.key_fee import compute_deposit
from sequencer.execution.atomicity.outcome import CONTENDED, DEPOSIT_UNFUNDED, BundleOutcome, ExecutionConfig
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.pending_table import PendingTable
from sequencer.execution.atomicity.state_quota import check_prepaid_room
from sequencer.execution.atomicity.system import system_state
from sequencer.execution.messaging import deliveries
from sequencer.execution.security import segments
from sequencer.protocol.items.assets import make_fee_balance_key
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.cross_rollup import MessageDelivery
from sequencer.protocol.items.inbox import FORCED_ONLY_HEIGHT
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.items.secured_bundle import compute_budgeted_gas
from sequencer.protocol.primitives import Digest, Height
from sequencer.protocol.state.journal import Journal
from sequencer.vm.interface import BlockContext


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

    def check_bundle(
        self, index: int, bundle: Bundle, max_fee: int, is_decrypted: bool = False
    ) -> PendingItem | Rejection:
        """Return a new `PendingItem` for the bundle at `index`, or the first failed check."""
        height = self.get_validity_height(bundle)
        rejection = system_state.check_payer(self._system, bundle, height, max_fee, is_decrypted)
        rejection = rejection or check_prepaid_room(bundle, self._system.get_amount, self._config.state_quotas)
        if rejection := rejection or self._check_gas(bundle) or self._check_segments(bundle):
            return rejection
        item = self._table.make_bundle_item(bundle, self._block, index)
        for dep in bundle.deps:
            item.deps[dep] = self._get_status(dep)
        rejection = self._table.check_capacity(item, self._config.parameters)
        if rejection is None:
            rejection = deliveries.check_sends(self._system.get, item.sends, item.would_wait)
        # A bundle that aborts immediately needs no capacity.
        if rejection is not None and self.find_early_abort(item, bundle, max_fee) is None:
            return rejection
        return item

    def _check_gas(self, bundle: Bundle) -> Rejection | None:
        """Return a rejection if the bundle needs gas on a rollup whose budget is spent (A36, W4)."""
        for rollup in () if self._config.is_forced else compute_budgeted_gas(bundle, self._config.security.settings):
            parameters = self._config.get_gas_parameters(rollup)
            if get_available_gas(self._system.get_amount, rollup, self._block.time_ms, parameters) <= 0:
                return Rejection(Reason.GAS_FULL, "item")
        return None

    def _check_segments(self, bundle: Bundle) -> Rejection | None:
        security = self._config.security
        for rollup in () if self._config.is_forced else filter(security.rollups.__contains__, bundle.rollups):
            if rejection := segments.check_room(security.make_context(rollup, self._system, self._block), bundle):
                return rejection
        return None

    def get_validity_height(self, bundle: Bundle) -> Height:
        """Return the height that the bundle's validity window must contain (B8)."""
        is_exempt = self._config.is_forced and bundle.valid_from == FORCED_ONLY_HEIGHT
        return FORCED_ONLY_HEIGHT if is_exempt else self._block.height

    def check_delivery(self, index: int, delivery: MessageDelivery) -> PendingItem | Rejection:
        """Return a new `PendingItem` for the delivery at `index`, or the first failed check."""
        rejection = deliveries.check_delivery(self._system.get, delivery)
        if rejection is not None:
            return rejection
        item = self._table.make_delivery_item(delivery.message, self._block, index)
        return self._table.check_capacity(item, self._config.parameters) or item

    def find_early_abort(self, item: PendingItem, bundle: Bundle, max_fee: int) -> BundleOutcome | None:
        """Return an abort if the bundle touches a suspended rollup (A13), or would wait but may not (A26)."""
        if bundle.decide_within:
            for rollup in bundle.rollups:
                if system_state.get_suspension(self._system, rollup):
                    return BundleOutcome(Status.ABORT, f"SUSPENDED:{self._config.names[rollup]}", pays_full_fee=False)
        return self._check_wait(item, bundle, max_fee) if item.would_wait else None

    def _check_wait(self, item: PendingItem, bundle: Bundle, max_fee: int) -> BundleOutcome | None:
        # mutant: no_wait_ignored
        if bundle.no_wait and item.is_contended:
            return CONTENDED
        if any(each.access is None and not each.is_external for each in item.participants.values()):
            return CONTENDED
        balance = self._system.get_amount(make_fee_balance_key(bundle.payer))
        return DEPOSIT_UNFUNDED if balance < max_fee + compute_deposit(item, self._config) else None

    def find_failed_dep(self, bundle: Bundle) -> Digest | None:
        """Return the first dep that is aborted or unknown, if any (A16)."""
        return next((dep for dep in bundle.deps if self._get_status(dep) in (None, Status.ABORT)), None)

    def _get_status(self, item_id: Digest) -> Status | None:
        """Return a dep's status, or None if it is unknown or older than the outcome window."""
        if self._table.get_undecided(item_id) is not None:
            return Status.PENDING
        # mutant: unknown_dependency_accepted
        return self._decisions.get_status(item_id) or self._window.get_status(item_id)
