"""The `VM` with which executors run a secured rollup (W2, W9)."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

from sequencer.protocol.items.bundle import AccessMode, Bundle, Leg
from sequencer.protocol.items.extensions.steps import Step, StepResult, Void
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.state_tree import StateTree
from sequencer.protocol.state.witness import PartialTree
from sequencer.vm.evaluation import select_outputs
from sequencer.vm.extensions.ethereum.execution import run_to_end
from sequencer.vm.extensions.secured_rollups.function import StepFunction
from sequencer.vm.interface import BlockContext, LegFailure, Outputs
from sequencer.vm.journal_vm import JournalVM
from sequencer.vm.run_cache import RunCache
from sequencer.vm.versioned_journal import VersionedJournal


class AppliedStep(NamedTuple):
    """The result of a step on the full state."""

    result: StepResult
    failure: LegFailure | None
    """Why the step is void, or None if it is not."""
    undo: Mapping[str, StateValue | None]
    """The previous values of the keys that the step has written."""


class StepVM(JournalVM):
    """Runs each bundle or delivery as one step. A bundle's last leg on the rollup stands for all its legs there."""

    def __init__(self, function: StepFunction, runs: RunCache[AppliedStep], state: StateTree) -> None:
        self.journal: VersionedJournal = VersionedJournal(state)
        self.function = function
        self._runs = runs

    def apply(self, step: Step) -> AppliedStep:
        """Run a step on the current state. This never raises, and a void step changes nothing."""
        inputs = (step.item_id, step.transfer, step.height, step.time_ms, step.inputs)
        return self._runs.apply(self.journal, inputs, partial(self._run, step))

    def _run(self, step: Step) -> AppliedStep:
        state = self.journal.compute_state()
        effects = run_to_end(self.function.run(PartialTree.from_tree(state), step))
        if isinstance(effects, LegFailure):
            return AppliedStep(Void(step.item_id), effects, {})
        self.journal.apply_writes(effects.writes)
        if effects.block is not None:
            self.journal.add_block(effects.block._replace(state=state.update(effects.writes)))
        return AppliedStep(effects.result, None, {key: state.get(key) for key in effects.writes})

    def execute_leg(
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[Outputs | None], block: BlockContext
    ) -> Outputs | LegFailure:
        """Run the bundle as one step at its last leg on this rollup, and return a failure if the step is void.

        There are no outputs, because no other rollup may refer to them (W3).
        """
        rollup = self.function.rollup.id
        if any(leg.rollup == rollup for leg in bundle.legs[index + 1 :]):
            return {}
        known = {position: outputs or {} for position, outputs in enumerate(earlier_outputs)}
        inputs = select_outputs(bundle.inputs.get(rollup, ()), known)
        return self.apply(Step(bundle, None, block.height, block.time_ms, inputs)).failure or {}

    def trace_access(self, leg: Leg) -> Mapping[str, AccessMode] | None:
        return self.function.trace_access(leg)

    def credit(self, transfer: Transfer) -> None:
        self.apply(Step(None, transfer))
