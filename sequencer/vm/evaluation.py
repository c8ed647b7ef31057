"""Run a bundle's legs in order on their rollups' VMs and derive each rollup's verdict (A8b).

A rollup's verdict is YES if all its legs succeed and NO if one fails. It has no verdict yet if one of its legs
references an output that is unavailable, because the producing leg failed or runs on another node. The coordinator and
speculative execution both use this module.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct, field

from sequencer.protocol.items.attestation import LegOutput, Verdict
from sequencer.protocol.items.bundle import Bundle, Leg, OutputReference
from sequencer.protocol.primitives import RollupId
from sequencer.vm.interface import VM, BlockContext, LegFailure, Outputs

NO_OUTPUTS: Mapping[int, Outputs] = {}


class Evaluation(Struct):
    """The result of running a bundle on some or all of its rollups."""

    outputs: list[Outputs | None] = field(default_factory=list)
    """Indexed by leg. None means that the leg failed, was skipped or runs elsewhere with unknown outputs."""
    failures: dict[RollupId, LegFailure] = field(default_factory=dict)
    stopped: set[RollupId] = field(default_factory=set)
    """The rollups with a leg that failed or could not run."""

    def get_deciding_failure(self) -> LegFailure | None:
        """Return the failure that becomes the abort reason, which is that of the lowest rollup id, if any."""
        return self.failures[min(self.failures)] if self.failures else None

    def get_failures(self) -> tuple[LegFailure, ...]:
        """Return all failures, sorted by rollup."""
        if self.failures:
            return tuple([failure for _, failure in sorted(self.failures.items())])
        return ()

    def get_verdict(self, rollup: RollupId) -> Verdict | None:
        """Return the verdict of a rollup that was run, or None if it is waiting for an output."""
        if rollup in self.failures:
            return Verdict.NO
        return None if rollup in self.stopped else Verdict.YES


def evaluate(
    bundle: Bundle, vms: Mapping[RollupId, VM], block: BlockContext, known_outputs: Mapping[int, Outputs] = NO_OUTPUTS
) -> Evaluation:
    """Run the legs whose rollups are in `vms`. `known_outputs` supplies the outputs of other legs by index.

    All writes stay in the VMs, even those of failed legs. The caller must revert them unless the bundle commits.
    """
    evaluation = Evaluation()
    may_block = False
    for index, leg in enumerate(bundle.legs):
        vm = vms.get(leg.rollup)
        outputs = None
        if vm is None:
            outputs = known_outputs.get(index)
        elif leg.rollup not in evaluation.stopped and not (may_block and _is_blocked(leg, evaluation.outputs)):
            result = vm.execute_leg(bundle, index, evaluation.outputs, block)
            if isinstance(result, LegFailure):
                evaluation.failures[leg.rollup] = result
            else:
                outputs = result
        if outputs is None:
            may_block = bundle.has_references
            evaluation.stopped.add(leg.rollup)
        evaluation.outputs.append(outputs)
    return evaluation


class RollupResult(NamedTuple):
    """One rollup's part of an evaluation, in the form that executors sign."""

    verdict: Verdict | None
    """None while a referenced output or the result of an execution client is unknown."""
    reason: str
    """`<code>@<path>` for NO, and otherwise empty."""
    outputs: tuple[LegOutput, ...]
    """The sorted outputs that validators need (A15). Empty unless the verdict is YES."""
    failure: LegFailure | None


def make_rollup_result(bundle: Bundle, rollup: RollupId, evaluation: Evaluation) -> RollupResult:
    """Extract the result of one rollup that was run.

    Its verdict is None if no leg failed but one has no outputs yet.
    """
    failure = evaluation.failures.get(rollup)
    if failure is not None:
        return RollupResult(Verdict.NO, failure.reason, (), failure)
    if any(evaluation.outputs[index] is None for index, leg in enumerate(bundle.legs) if leg.rollup == rollup):
        return RollupResult(None, "", (), None)
    produced = {index: outputs for index, outputs in enumerate(evaluation.outputs) if outputs is not None}
    return RollupResult(Verdict.YES, "", select_outputs(bundle.public_outputs.get(rollup, ()), produced), None)


def select_outputs(names: Iterable[tuple[int, str]], outputs: Mapping[int, Outputs]) -> tuple[LegOutput, ...]:
    """Return (leg, name, amount) for each (leg, name) that was produced. `outputs` must cover every named leg."""
    return tuple((leg, name, outputs[leg][name]) for leg, name in names if name in outputs[leg])


def _is_blocked(leg: Leg, outputs: Sequence[Outputs | None]) -> bool:
    return any(
        isinstance(argument, OutputReference) and outputs[argument.leg] is None
        for operation in leg.operations
        for argument in operation.arguments
    )
