"""The commit rule, as pure functions from verdicts to outcomes (A8).

Each rollup that a bundle touches gives a verdict, YES or NO. A bundle can also list deps, which are earlier items that
must commit. One NO or one failed dep aborts the bundle. It commits once all verdicts are YES and all deps have
committed. The coordinator applies the outcomes computed here.

A participant is a bundle's state on one rollup.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from sequencer.execution.atomicity.pending_item import Participant, PendingItem
from sequencer.execution.security.supervisor import NO_SECURED_ROLLUPS, SecurityConfig
from sequencer.execution.staking.unbonding import StakingRules
from sequencer.protocol.items.attestation import Verdict
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.executed import RollupVerdict, VerdictSource
from sequencer.vm.builtin.context import OperationTable
from sequencer.vm.evaluation import Evaluation
from sequencer.vm.interface import BlockContext, VMFactory

GETH_GRACE_MS = 2_000
"""The grace period of a geth rollup is at least this long, because a verdict may wait for a new block (A13)."""


@dataclass(frozen=True, slots=True)
class ExecutionConfig:
    """The network-wide settings that execution needs."""

    is_external: Mapping[RollupId, bool]
    """For every rollup in order of id, whether dedicated executors run it instead of the validators."""
    names: Mapping[RollupId, str]
    vm_factories: Mapping[RollupId, VMFactory]
    parameters: Parameters
    grace_heights: int
    """The number of heights that executors must have had to respond before a timeout suspends their rollup (A13)."""
    blocking_heights: int
    """The number of heights for which a pending bundle may delay another item (A25)."""
    staking: StakingRules
    state_quotas: Mapping[RollupId, int]
    """The size in bytes at which the system state and each embedded rollup stop growing (A28)."""
    evm_rollups: Collection[RollupId] = ()
    """The embedded EVM rollups."""
    plugin_rollups: Collection[RollupId] = ()
    """The rollups whose VMs are not built in."""
    balance_rollups: Collection[RollupId] = ()
    """The rollups that can receive messages, and so deposits (A19, B5)."""
    first_l1_epoch: int = 0
    """The settlement contract's number for epoch 0 (U5)."""
    is_development: bool = False
    """Whether the EVM rollups follow the rules of a development network (A43)."""
    gas_parameters: Mapping[RollupId, Parameters] = field(default_factory=dict)
    """The parameters of each rollup that has a gas rate of its own (A36)."""
    directory_operations: OperationTable = field(default_factory=dict)
    """The system operations that register rollups and set executors' keys (A51, A52)."""
    geth_rollups: Collection[RollupId] = ()
    """The rollups that an execution client runs (A38)."""
    security: SecurityConfig = NO_SECURED_ROLLUPS
    is_forced: bool = False
    """Whether these are the settings for forced items (B8)."""

    def get_gas_parameters(self, budget: RollupId) -> Parameters:
        """Return the parameters that govern a gas budget (A34)."""
        return self.gas_parameters.get(budget, self.parameters)


class BundleOutcome(NamedTuple):
    """A commit, or an abort with its reason."""

    status: Status
    reason: str
    pays_full_fee: bool
    """False if the bundle timed out or aborted without running, which waives the execution fees (A17)."""


COMMIT = BundleOutcome(Status.COMMIT, "", pays_full_fee=True)
CONTENDED = BundleOutcome(Status.ABORT, "CONTENDED", pays_full_fee=False)
DEPOSIT_UNFUNDED = BundleOutcome(Status.ABORT, "DEPOSIT_UNFUNDED", pays_full_fee=False)


def apply_commit_rule(no_reason: str | None, failed_dep: Digest | None, is_waiting: bool) -> BundleOutcome | None:
    """Return the outcome, or None if the bundle is still undecided.

    `no_reason` is `<rollup>:<code>@<path>` for the lowest rollup whose verdict is NO. `is_waiting` is true if a verdict
    or dep is outstanding.
    """
    if no_reason is not None:
        return BundleOutcome(Status.ABORT, f"NO:{no_reason}", pays_full_fee=True)
    if failed_dep is not None:
        return BundleOutcome(Status.ABORT, f"DEP:{failed_dep.hex()}", pays_full_fee=True)
    return None if is_waiting else COMMIT


def find_outcome(item: PendingItem, names: Mapping[RollupId, str]) -> BundleOutcome | None:
    """Apply the commit rule to the verdicts so far. If several reasons to abort apply, the first wins (A41)."""
    rejecting = find_rejecting(item)
    no_reason = None if rejecting is None else f"{names[rejecting.rollup]}:{rejecting.reason}"
    if item.needs_no_verdict:
        is_waiting = not item.is_ready
    else:
        is_waiting = item.get_pending_dep() is not None or any(
            each.verdict is None for each in item.participants.values()
        )
    return apply_commit_rule(no_reason, item.get_failed_dep(), is_waiting)


def is_ready_for_evm(item: PendingItem) -> bool:
    """Return whether an undecided bundle lacks only the verdicts of embedded EVM rollups (A48)."""
    return item.is_mixed and item.get_pending_dep() is None and not _list_missing_verdicts(item)


def find_rejecting(item: PendingItem) -> Participant | None:
    """Return the participant with the lowest rollup id whose verdict is NO, if any."""
    return next((participant for participant in item.participants.values() if participant.verdict is Verdict.NO), None)


def find_deadline_outcome(item: PendingItem, names: Mapping[RollupId, str]) -> BundleOutcome:
    """Return the abort of a bundle that is still undecided at its deadline."""
    missing = _list_missing_verdicts(item)
    if missing:
        late = ",".join([names[participant.rollup] for participant in missing])
        return BundleOutcome(Status.ABORT, f"TIMEOUT:{late}", pays_full_fee=False)
    pending_dep = item.get_pending_dep() or b""  # All verdicts are YES, so a dep must be outstanding.
    return BundleOutcome(Status.ABORT, f"DEP:{pending_dep.hex()}", pays_full_fee=True)


def list_rollups_to_suspend(item: PendingItem, block: BlockContext, config: ExecutionConfig) -> list[RollupId]:
    """Return the rollups that gave no verdict although its inputs were final for the whole grace period (A13)."""
    # mutant: suspension_without_grace
    late = [
        participant
        for participant in _list_missing_verdicts(item)
        if participant.known_height is not None and block.height - participant.known_height >= config.grace_heights
    ]
    return [
        each.rollup
        for each in late
        if each.rollup not in config.geth_rollups or block.time_ms - (each.known_ms or 0) >= GETH_GRACE_MS
    ]


def _list_missing_verdicts(item: PendingItem) -> list[Participant]:
    """Leave out the embedded EVM rollups, which are never late because they are asked last."""
    return [each for each in item.participants.values() if each.verdict is None and not each.runs_last]


def make_verdicts(item: PendingItem) -> tuple[RollupVerdict, ...]:
    """Return a decided bundle's verdicts in the form that is stored and reported."""
    return tuple([_make_verdict(participant) for participant in item.participants.values()])


def _make_verdict(participant: Participant) -> RollupVerdict:
    if participant.verdict is None:
        return RollupVerdict(participant.rollup, None, "", None)
    source = VerdictSource.CERTIFICATE if participant.is_external else VerdictSource.EMBEDDED
    return RollupVerdict(participant.rollup, participant.verdict, participant.reason, source)


def make_embedded_verdicts(rollups: tuple[RollupId, ...], evaluation: Evaluation) -> tuple[RollupVerdict, ...]:
    """Return the verdicts of a bundle that touches only embedded rollups."""
    if not evaluation.failures:
        return make_unanimous_verdicts(rollups)
    return tuple([_make_embedded_verdict(rollup, evaluation) for rollup in rollups])


@lru_cache(maxsize=1_024)
def make_unanimous_verdicts(rollups: tuple[RollupId, ...]) -> tuple[RollupVerdict, ...]:
    """Return a YES for each rollup. The result is cached because most bundles share it."""
    return tuple([RollupVerdict(rollup, Verdict.YES, "", VerdictSource.EMBEDDED) for rollup in rollups])


def _make_embedded_verdict(rollup: RollupId, evaluation: Evaluation) -> RollupVerdict:
    verdict, failure = evaluation.get_verdict(rollup), evaluation.failures.get(rollup)
    if verdict is None:
        return RollupVerdict(rollup, None, "", None)
    return RollupVerdict(rollup, verdict, "" if failure is None else failure.reason, VerdictSource.EMBEDDED)
