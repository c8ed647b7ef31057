"""The checks that optimistic and validity rollups share (I28)."""

from collections import Counter
from collections.abc import Callable, Container, Mapping, Sequence

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.codec import decode
from sequencer.protocol.items.assets import TRANSFER_PREFIX, make_withdrawn_key
from sequencer.protocol.items.extensions.steps import L1_DESTINATION
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, RollupId, StateValue
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.divergence import (
    BlockExecution,
)
from sequencer.testing.simulation.checkers.execution.log import LogObserver
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer_spec.types import transfer as specified


class SecuredChecker(LogObserver):
    """Checks the system state once per height. The reference interpreter must apply each block first."""

    def __init__(
        self,
        history: RunHistory,
        check: Callable[[bytes], CheckedItem],
        reference: ReferenceInterpreter,
        rollups: Container[RollupId],
    ) -> None:
        super().__init__(history, check)
        self._reference = reference
        self._rollups = rollups
        self._delivered: list[Digest] = []
        """The ids of the rollups' transfers that have been delivered."""
        self._time_ms = self._checked_height = 0
        self.counts: Counter[str] = Counter()

    def on_block(self, block: ExecutedBlock) -> None:
        self._time_ms = block.header.time_ms
        for decision in block.decisions:
            transfer = self._ordered.get(decision.item_id)
            if isinstance(transfer, Transfer) and transfer.source in self._rollups:
                self._delivered.append(transfer.id)

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        super().on_executed(node, block)
        if node.replica is not None and self._checked_height < self._height == node.replica.engine.state.height:
            self._checked_height = self._height
            engine = node.replica.engine
            self._check_state(engine, dict(engine.state.latest.get_state(SYSTEM_NAMESPACE).get_entries()))

    def _check_state(self, engine: ExecutionEngine, system: dict[str, StateValue]) -> None:
        raise NotImplementedError

    def _report(self, rule: str, detail: str) -> None:
        self._history.report_shared(rule, self._height, detail)

    def _check_released(
        self,
        engine: ExecutionEngine,
        system: Mapping[str, StateValue],
        transfers: Sequence[specified.Transfer],
        payee: bytes,
    ) -> None:
        """Check that exactly the true `transfers` of the final steps have left. All withdrawals go to `payee`."""
        keys = (key for key in system if key.startswith(TRANSFER_PREFIX) and isinstance(system[key], bytes))
        waiting = [decode(bytes(system[key]), Transfer, key) for key in keys]
        waiting += [item.transfer for item in engine.state.latest.pending if item.transfer is not None]
        released = [*self._delivered, *(transfer.id for transfer in waiting if transfer.source in self._rollups)]
        if sorted(released) != sorted(transfer.id for transfer in transfers if transfer.destination != L1_DESTINATION):
            self._report("I28", "the released transfers are not those of the true results that are final")
        withdrawn = sum(transfer.amount for transfer in transfers if transfer.destination == L1_DESTINATION)
        if system.get(make_withdrawn_key(payee), 0) != withdrawn:
            self._report("I28", f"the withdrawals are not the {withdrawn} gwei of the true results that are final")

    def _check_reference(self, system: dict[str, StateValue]) -> None:
        if divergence := self._reference.compare(BlockExecution("the node", {SYSTEM_NAMESPACE: system})):
            self._history.report_divergence(divergence, self._height)
