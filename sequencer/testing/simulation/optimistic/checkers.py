"""Check that only true results become final, that honest signers keep their stake, and that steps become final."""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.extensions.staking.ledger import read_stake
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.assets import ETHER, sum_assets
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.items.extensions.steps import L1_DESTINATION
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.primitives import Address, StateValue
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.protocol.secured_rollups.records import Progress, read_progress, read_segment
from sequencer.testing.invariants import sum_fees
from sequencer.testing.simulation.checkers.execution.secured import SecuredChecker
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.executors.node import Executor, is_honest_executor
from sequencer.testing.simulation.optimistic.allocation import OPTIMISTIC_ROLLUP, PAYEE
from sequencer.testing.simulation.optimistic.challenges import find_lie, list_open_assertions
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.steps import Applied, Void


class FinalityChecker(SecuredChecker):
    """Compares the validators' state with the true results (I28, I29)."""

    def __init__(
        self,
        history: RunHistory,
        check: Callable[[bytes], CheckedItem],
        reference: ReferenceInterpreter,
        executors: Sequence[Executor],
    ) -> None:
        super().__init__(history, check, reference, (OPTIMISTIC_ROLLUP,))
        own = [node for node in executors if node.identity.rollup == OPTIMISTIC_ROLLUP]
        self._watchers = [node for node in own if is_honest_executor(node)]
        self._honest: Collection[Address] = [node.identity.watcher.public_key for node in own if not node.forges]
        self._fee_total = sum_fees(reference.system_state)
        self._secured = reference.secured[OPTIMISTIC_ROLLUP]
        self._final = 0

    @property
    def is_watched(self) -> bool:
        """Whether some honest node has lost no block to pruning, as the guarantee assumes."""
        return any(not node.snapshots_installed and not node.has_missed_blocks for node in self._watchers)

    def on_block(self, block: ExecutedBlock) -> None:
        super().on_block(block)
        self.counts["blocks_with_stopped_clock"] += self._reference.window_clock.cooldown_ms > 0
        self.counts.update(
            decision.reason.lower() for decision in block.decisions if decision.reason.startswith("UPLOAD_")
        )

    def _check_state(self, engine: ExecutionEngine, system: dict[str, StateValue]) -> None:
        self._check_windows(read_progress(system.get, OPTIMISTIC_ROLLUP))
        if self.is_watched:
            self._check_truth(engine, system)
        if sum_fees(system) != self._fee_total:
            self._report("A17", "fee balances, stakes, deposits and burned fees do not add up")
        self._check_reference(system)

    def _has_window_passed(self, segment: int) -> bool:
        return self._secured.assertions[segment].has_window_passed(self._reference.window_block)

    def _check_windows(self, progress: Progress) -> None:
        for number in range(self._final, min(progress.final, len(self._secured.assertions))):
            if not self._has_window_passed(number):
                self._report("I28", f"segment {number} became final within its window")
        self._final = progress.final

    def _check_truth(self, engine: ExecutionEngine, system: dict[str, StateValue]) -> None:
        progress = read_progress(system.get, OPTIMISTIC_ROLLUP)
        executed = self._reference.executed[OPTIMISTIC_ROLLUP]
        oldest = read_segment(system.get, OPTIMISTIC_ROLLUP, progress.final)
        count = progress.closed_steps if oldest is None else oldest.first_step
        applied = [step.result for step in executed[:count] if isinstance(step.result, Applied)]
        if count and progress.final_root != (applied[-1].root if applied else compute_state_root(executed[0].before)):
            self._report("I28", f"the final root is not that of the true state after {count} steps")
        transfers = [step.transfer for step in applied if step.transfer is not None]
        self._check_released(engine, system, transfers, PAYEE)
        owed = self._sum_true_balances()
        for step in executed[count:]:
            if isinstance(step.result, Applied) and (transfer := step.result.transfer) is not None:
                owed[transfer.asset] += transfer.amount
        if any(amount > int(system.get(f"reserve/{OPTIMISTIC_ROLLUP}/{asset}", 0)) for asset, amount in owed.items()):
            self._report("I28", "the reserves do not cover the true balances and transfers")
        for account in self._honest:
            if read_stake(system.get, account).is_slashed:
                self._report("I29", f"the honest account {account.hex()[:8]} was slashed")

    def _sum_true_balances(self) -> Counter[str]:
        state = self._reference.get_state(OPTIMISTIC_ROLLUP, None)
        if self._history.genesis.l1 is None or OPTIMISTIC_ROLLUP not in self._reference.external_evms:
            return Counter(sum_assets(state.items()))
        addresses = {bytes.fromhex(key[2:]) for key in state if key.startswith("a/")} - {WITHDRAWALS_ADDRESS}
        return Counter({ETHER: sum(read_account(state, address).balance for address in addresses) // WEI_PER_GWEI})

    def list_obligations(self) -> Iterator[OwedProgress]:
        """Yield the first segment that has no true assertion (I29)."""
        assertions = list_open_assertions(self._reference, OPTIMISTIC_ROLLUP)
        lies = (assertion.segment for assertion in assertions if find_lie(self._reference, assertion) is not None)
        covered = next(lies, len(self._secured.assertions))
        if self.is_watched and covered < len(self._secured.segments):
            yield OwedProgress("I29", f"segment {covered} has no true assertion", self._height)

    def check_end(self) -> None:
        """Check that the assertions whose windows have passed are final."""
        assertions = list_open_assertions(self._reference, OPTIMISTIC_ROLLUP)
        if assertions and self._checked_height == self._height and self._has_window_passed(self._final):
            self._report("I29", f"segment {self._final} is not final although its window has passed")

    def count(self) -> dict[str, int]:
        """Return how often each feature was exercised."""
        reference = self._reference
        secured = self._secured
        executed = reference.executed[OPTIMISTIC_ROLLUP]
        final = [result for assertion in secured.assertions[: secured.final] for result in assertion.assertion.results]
        transfers = [step.transfer for step in final if isinstance(step, Applied) and step.transfer is not None]
        stakes = [reference.staking.stakes[account] for account in secured.rollup.seat_accounts]
        counts = Counter(
            seeds=1,
            unwatched=int(not self.is_watched),
            steps=len(executed),
            void_steps=sum(isinstance(executed_step.result, Void) for executed_step in executed),
            deliveries=sum(executed_step.step.transfer is not None for executed_step in executed),
            final_segments=secured.final,
            final_steps=len(final),
            seeds_with_final_segments=int(secured.final > 0),
            account_assertions=sum(len(assertion.accounts) == 1 for assertion in secured.assertions),
            frauds_proven=secured.frauds,
            deposits_burned=reference.uploads.forfeited // reference.parameters.upload_deposit,
            seats_slashed=sum(stake.is_slashed for stake in stakes),
            transfers_delivered=len(self._delivered),
            withdrawals=sum(transfer.destination == L1_DESTINATION for transfer in transfers),
        )
        return dict(counts + self.counts + Counter([f"vm_{secured.rollup.vm}"]))
