"""Decide the outcome of every item of the log; the one rule of atomicity. # A8

outcome(b) = COMMIT iff every touched rollup says YES at b's own position and all deps committed;
otherwise ABORT. What a native rollup says is found by running it, what a split one says by a
certificate in the log; both count once all that b rests on there is settled. So most bundles are
decided at their position, the others by a later item or at the end of the block that is their deadline.

After each item the undecided bundles that it touches are looked at again, in log order. The automaton
is total: no item can make it raise. # A4
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from heapq import heappop, heappush

from sequencer.execution.atomicity import certificates, system_state
from sequencer.execution.atomicity.admission import AdmissionChecks
from sequencer.execution.atomicity.decisions import BlockDecisions, DecidedItem, OutcomeWindow
from sequencer.execution.atomicity.dry_run import Foreseen, dry_run_bundle
from sequencer.execution.atomicity.outcome import (
    COMMIT,
    BundleOutcome,
    ExecutionConfig,
    apply_commit_rule,
    find_deadline_outcome,
    find_outcome,
    list_rollups_to_suspend,
)
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.atomicity.pending_record import PendingRecord
from sequencer.execution.atomicity.pending_table import PendingTable
from sequencer.execution.atomicity.runner import BundleRunner, TentativeRun
from sequencer.execution.atomicity.verdicts import collect_verdicts
from sequencer.execution.messaging import deliveries
from sequencer.execution.vm.builtin.conditions import BlockContext
from sequencer.execution.vm.evaluation import Evaluation, Outputs
from sequencer.state.journal import Journal
from sequencer.types.attestation import (
    Attestation,
    ExecutorCertificate,
    HeartbeatAttestation,
    RootAttestation,
    VerdictAttestation,
)
from sequencer.types.bundle import Bundle
from sequencer.types.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer.types.executed import ExecutionEntry
from sequencer.types.item import CheckedItem, SignedBundle, compute_item_id
from sequencer.types.outcome import ItemResult, Rejection, Status
from sequencer.types.primitives import SYSTEM_NAMESPACE, Height, RollupId


class Coordinator:
    """Decides the items of the log, block by block."""

    def __init__(
        self,
        rules: ExecutionConfig,
        window: OutcomeWindow,
        settlement: BundleRunner,
        table: PendingTable,
        rows: Mapping[RollupId, ExecutionEntry],
    ) -> None:
        self._rules = rules
        self._window = window
        self._table = table
        self.runner = settlement
        self.certified_entries = dict(rows)
        """Of each split rollup the row that was certified last."""
        self._queue: list[tuple[tuple[Height, int], PendingItem]] = []
        """Heap of the entries that must be looked at again; positions are distinct."""

    def begin(self, block: BlockContext, journals: Mapping[RollupId, Journal]) -> None:
        """Start a block on one journal per namespace that is executed here."""
        self._block = block
        self._system = journals[SYSTEM_NAMESPACE]
        self._decisions = BlockDecisions()
        self._admission = AdmissionChecks(self._rules, block, self._system, self._table, self._window, self._decisions)
        self.runner.begin(journals)

    def resume(self) -> None:
        """Find again the verdicts on what a snapshot says is undecided; none of them decides anything."""
        for entry in self._table.items.values():
            if entry.bundle is not None and entry.status is Status.PENDING:
                trial = collect_verdicts(entry, entry.bundle, self.runner, self._block.height)
                if trial is not None:
                    trial.revert()

    def apply(self, index: int, item: bytes, checked: CheckedItem) -> ItemResult:
        """Apply the item at place `index` of the block; `work_off` does what follows from it for others. # A4"""
        if isinstance(checked, SignedBundle):
            return self._apply_bundle(index, checked.bundle)
        item_id = compute_item_id(item, checked)
        if isinstance(checked, ExecutorCertificate):
            rejection = self._apply_attestation(checked.attestation)
        elif isinstance(checked, Rejection):
            rejection = checked
        else:
            return self._apply_delivery(index, checked)
        if rejection is not None:
            return ItemResult(index, item_id, Status.INADMISSIBLE, rejection.reason.value, 0)
        return ItemResult(index, item_id, Status.COMMIT, "", 0)

    @property
    def has_queued_items(self) -> bool:
        """Whether entries were woken that must be looked at before the next item."""
        return bool(self._queue)

    def process_queue(self, max_work: int) -> int:
        """Look again, in log order, at entries that were woken, until so much work is done; returns how much.

        An entry wakes only later ones, so none is looked at twice for one item. # A8
        """
        work = 0
        while self._queue and work < max_work:
            entry = heappop(self._queue)[1]
            entry.is_queued = False
            if entry.status is Status.PENDING:
                self._reevaluate(entry)
            work += entry.work
        return work

    def time_out_next(self) -> bool:
        """Abort the next entry that is due in this block, after its last item; tells whether there was one. # A8 A21"""
        # mutant: timeout_depends_on_node, timeout_late
        entry = self._table.find_due(self._block.height)
        if entry is None or entry.bundle is None:
            return False
        for rollup in list_rollups_to_suspend(entry, self._block.height, self._rules.grace_heights):
            system_state.set_suspension(self._system, rollup, self._block.height)
        self._decide(entry, entry.bundle, find_deadline_outcome(entry, self._rules.names), None)
        return True

    @property
    def decided(self) -> Sequence[DecidedItem]:
        """What is decided in this block by now, in order."""
        return self._decisions.decided

    def get_unresolved_work(self) -> int:
        """Return the work of all that is not settled, once for each rollup that it touches."""
        return sum(listed.work for listed in self._table.rollups.values())

    def get_pending_records(self) -> tuple[PendingRecord, ...]:
        """Return what is not settled, in log order."""
        return tuple([entry.get_record() for entry in self._table.items.values()])

    def get_resolved_height(self, namespace: RollupId) -> Height:
        """Return up to where no item of the rollup is undecided; the system is always settled. # A11"""
        if namespace == SYSTEM_NAMESPACE:
            return self._block.height
        return self._table.get_resolved_height(namespace, self._block.height)

    # What is taken in

    def _apply_bundle(self, index: int, bundle: Bundle) -> ItemResult:
        if self._table.is_independent(bundle) and not deliveries.count_sends(bundle):
            return self._apply_independent(index, bundle)
        hold = system_state.compute_hold(bundle, self._rules.parameters)
        entry = self._admission.check_bundle(index, bundle, hold)
        if isinstance(entry, Rejection):
            return ItemResult(index, bundle.id, Status.INADMISSIBLE, entry.reason.value, 0)
        system_state.consume_sequence(self._system, bundle)
        outcome, trial = self._admission.find_suspension(bundle), None
        if outcome is None:
            trial = collect_verdicts(entry, bundle, self.runner, self._block.height)
            outcome = find_outcome(entry, self._rules.names)
        if outcome is None or outcome.status is Status.COMMIT:
            deliveries.reserve_sends(self._system, entry.sends)
        if outcome is None:
            self._defer(entry, bundle, trial, hold)
            return ItemResult(index, bundle.id, Status.PENDING, "", hold)
        fee = self._decide(entry, bundle, outcome, trial)
        return ItemResult(index, bundle.id, outcome.status, outcome.reason, fee)

    def _apply_independent(self, index: int, bundle: Bundle) -> ItemResult:
        """Decide a bundle that can wait for nothing: the same rule, without an entry."""
        fee = system_state.compute_fee(bundle, self._rules.parameters)
        rejection = system_state.admit_and_charge(self._system, bundle, self._block.height, fee)
        if rejection is not None:
            return ItemResult(index, bundle.id, Status.INADMISSIBLE, rejection.reason.value, 0)
        trial = self.runner.run_independent(bundle, self._block)
        outcome = self._find_independent_outcome(bundle, trial.evaluation)
        if outcome is not COMMIT:
            trial.revert()
        self._decisions.add_independent(bundle, (self._block.height, index), outcome, fee, trial.evaluation)
        return ItemResult(index, bundle.id, outcome.status, outcome.reason, fee)

    def _find_independent_outcome(self, bundle: Bundle, evaluation: Evaluation) -> BundleOutcome:
        if not evaluation.failures and not bundle.deps:
            return COMMIT
        failure = evaluation.get_deciding_failure()
        refusal = None if failure is None else f"{self._rules.names[failure.rollup]}:{failure.reason}"
        failed_dep = self._admission.find_failed_dep(bundle) if bundle.deps else None
        return apply_commit_rule(refusal, failed_dep, is_open=False) or COMMIT

    def _apply_delivery(self, index: int, delivery: MessageDelivery) -> ItemResult:
        """A delivery cannot fail, but it waits for what its balance rests on. # A19"""
        message = delivery.message
        entry = self._admission.check_delivery(index, delivery)
        if isinstance(entry, Rejection):
            return ItemResult(index, message.id, Status.INADMISSIBLE, entry.reason.value, 0)
        deliveries.record_delivery(self._system, message, self._block.height)
        if entry.is_ready:
            self._decide_delivery(entry, message)
        else:
            self._table.find_ancestors(entry)
            self._table.add(entry)
        return ItemResult(index, message.id, entry.status, "", 0)

    def _defer(self, entry: PendingItem, bundle: Bundle, trial: TentativeRun | None, hold: int) -> None:
        """List an undecided bundle; nothing of it shows yet."""
        if trial is not None:
            trial.revert()
        entry.held_fee = hold
        system_state.hold_fee(self._system, bundle.payer, hold)
        self._table.find_ancestors(entry)
        self._table.add(entry)

    def dry_run(self, bundle: Bundle) -> Foreseen:
        """Tell what would become of the bundle as the next item; changes nothing."""
        return dry_run_bundle(bundle, self._rules, self._admission, self.runner)

    # Certificates

    def check_attestation(self, statement: Attestation) -> Rejection | None:
        """Return why a certificate of the statement would have no effect as the next item, or None."""
        return certificates.check_attestation(statement, self._table, self._system, self._block.height)

    def _apply_attestation(self, statement: Attestation) -> Rejection | None:
        rejection = self.check_attestation(statement)
        if rejection is None:
            match statement:
                case VerdictAttestation():
                    self._enqueue(certificates.store_verdict(statement, self._table))
                case HeartbeatAttestation(rollup):
                    # mutant: suspension_not_lifted
                    system_state.set_suspension(self._system, rollup, 0)
                case RootAttestation():
                    self.certified_entries[statement.rollup] = certificates.record_roots(statement, self._system)
        return rejection

    # Decisions

    def _decide_delivery(self, entry: PendingItem, message: CrossRollupMessage) -> None:
        """Let a message arrive, on both rollups at once. # A19"""
        self.runner.deliver(message)
        self._record_decision(entry, COMMIT, 0, ())

    def _decide(self, entry: PendingItem, bundle: Bundle, outcome: BundleOutcome, trial: TentativeRun | None) -> int:
        """Give a bundle its outcome, once and for all; returns the fee that it burns."""
        outputs: Sequence[Outputs | None] = ()
        if outcome.status is Status.COMMIT:
            outputs = self.runner.commit(entry, bundle, trial)
        else:
            if trial is not None:
                trial.revert()
            self.runner.explain(entry, bundle)
        fee = self._compute_fee(entry, bundle, outcome)
        system_state.burn_fee(self._system, bundle.payer, fee, entry.held_fee)
        if outcome.status is Status.ABORT and entry.id in self._table.items:
            deliveries.release_sends(self._system, entry.sends)
        self._record_decision(entry, outcome, fee, outputs)
        return fee

    def _record_decision(
        self, entry: PendingItem, outcome: BundleOutcome, fee: int, outputs: Sequence[Outputs | None]
    ) -> None:
        entry.status = outcome.status
        self._decisions.add(entry, outcome, fee, outputs)
        self._notify_dependents(entry)

    def _compute_fee(self, entry: PendingItem, bundle: Bundle, outcome: BundleOutcome) -> int:
        """A missing verdict is not the payer's fault. # A17"""
        # mutant: timeout_charges_full_fee
        if not outcome.pays_full_fee:
            return self._rules.parameters.fee_base
        return system_state.compute_fee(bundle, self._rules.parameters, self._block.height - entry.context.height)

    # What follows from a decision

    def _notify_dependents(self, entry: PendingItem) -> None:
        """Let those go on that waited for the entry; for one that is decided at its position nobody did."""
        if entry.id in self._table.items:
            for dependent in self._table.on_decided(entry):
                dependent.deps[entry.id] = entry.status
                self._enqueue(dependent)
            self._resolve(entry)

    def _resolve(self, entry: PendingItem) -> None:
        """Settle every place that rests on nothing unsettled, and those that rested on it alone. # A11"""
        ready = [
            place for place in entry.participants.values() if place.unresolved_ancestors == 0 and not place.is_resolved
        ]
        while ready:
            place = ready.pop()
            link = place.make_link()
            for follower in self._table.resolve(place):
                follower.on_ancestor_resolved(link)
                if follower.unresolved_ancestors == 0:
                    if follower.item.status is Status.PENDING:
                        self._enqueue(follower.item)
                    else:
                        ready.append(follower)

    def _enqueue(self, entry: PendingItem) -> None:
        if not entry.is_queued:
            entry.is_queued = True
            heappush(self._queue, (entry.position, entry))

    def _reevaluate(self, entry: PendingItem) -> None:
        if entry.message is not None and entry.is_ready:
            self._decide_delivery(entry, entry.message)
        if entry.bundle is None:
            return
        trial = collect_verdicts(entry, entry.bundle, self.runner, self._block.height)
        outcome = find_outcome(entry, self._rules.names)
        if outcome is not None:
            self._decide(entry, entry.bundle, outcome, trial)
        elif trial is not None:
            trial.revert()
