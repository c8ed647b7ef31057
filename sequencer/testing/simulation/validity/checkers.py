"""Check that a proof finalizes only the true results of a validity rollup, and that its steps become final."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.extensions.staking.ledger import read_stake
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.primitives import Digest, RollupId, StateValue
from sequencer.protocol.secured_rollups.payments import read_validity
from sequencer.protocol.secured_rollups.records import make_void_key, read_progress
from sequencer.testing.simulation.checkers.execution.secured import SecuredChecker
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.executors.node import Executor
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.validity.allocation import SEAT_COUNTS
from sequencer.testing.simulation.validity.clients import PAYEE, find_engines
from sequencer_spec.types.steps import Applied, Void


class ValidityChecker(SecuredChecker):
    """Compares the validators' state with what the rollups' VM has done in the reference interpreter (I28, I29)."""

    def __init__(
        self,
        history: RunHistory,
        check: Callable[[bytes], CheckedItem],
        reference: ReferenceInterpreter,
        executors: Sequence[Executor],
    ) -> None:
        super().__init__(history, check, reference, SEAT_COUNTS)
        self.executors = [node for node in executors if node.identity.rollup in SEAT_COUNTS]

    def _check_state(self, engine: ExecutionEngine, system: dict[str, StateValue]) -> None:
        transfers = []
        for rollup in SEAT_COUNTS:
            final = [step.result for step in self._reference.executed[rollup]][
                : read_validity(system.get, rollup).proven_steps
            ]
            transfers += [step.transfer for step in final if isinstance(step, Applied) and step.transfer is not None]
            self._check_voids(system, rollup, [step.item_id for step in final if isinstance(step, Void)])
        self._check_released(engine, system, transfers, PAYEE)
        for node in self.executors:
            if not node.forges and read_stake(system.get, node.identity.watcher.public_key).is_slashed:
                self._report("I29", f"the honest executor {node.index} was slashed")
        self._check_reference(system)

    def _check_voids(self, system: dict[str, StateValue], rollup: RollupId, item_ids: list[Digest]) -> None:
        is_marked = all(make_void_key(rollup, item_id) in system for item_id in item_ids)
        if not is_marked or read_progress(system.get, rollup).voids != len(item_ids):
            self._report("I28", f"the steps of rollup {rollup} that are proven void are not those that its VM refuses")

    def list_obligations(self, executors: Sequence[Executor]) -> Iterator[OwedProgress]:
        """Yield each rollup's first segment that is not final, if one of `executors` can serve a prover (I29)."""
        for number, rollup in self._reference.proven.items():
            if rollup.final < len(rollup.segments) and find_engines(executors, number):
                yield OwedProgress("I29", f"segment {rollup.final} of rollup {number} is not final", self._height)

    def count(self) -> dict[str, int]:
        """Return how often each feature was exercised."""
        reference = self._reference
        counts = Counter(seeds=1, transfers_delivered=len(self._delivered))
        for rollup in reference.proven.values():
            counts.update(steps=len(rollup.payments), final_steps=rollup.proven_steps, void_steps=len(rollup.voids))
            counts.update(
                seats_slashed=sum(
                    reference.staking.stakes[account].is_slashed for account in rollup.rollup.seat_accounts
                )
            )
        counts.update(deposits_burned=reference.uploads.forfeited // reference.parameters.upload_deposit)
        return dict(counts + self.counts)
