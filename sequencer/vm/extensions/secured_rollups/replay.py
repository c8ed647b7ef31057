"""Prove the result of one step to a validator, who has only the preceding state root (W9, W12).

Both functions use a `StepVM` only for the definition of its rollup, and neither read nor change its state.
"""

from collections.abc import Sequence

from sequencer.protocol.items.extensions.steps import Step, StepResult, Void
from sequencer.protocol.primitives import Digest
from sequencer.protocol.state.state_tree import StateTree
from sequencer.protocol.state.witness import InvalidWitnessError, PartialTree
from sequencer.vm.extensions.ethereum.execution import Sliced, run_to_end
from sequencer.vm.extensions.secured_rollups.vm import StepVM
from sequencer.vm.interface import LegFailure


def make_witness(vm: StepVM, state: StateTree, step: Step) -> tuple[bytes, ...]:
    """Return the nodes of `state` that the step loads. They prove its result even if it is void."""
    tree = PartialTree.from_tree(state)
    run_to_end(vm.function.run(tree, step))
    return tuple(tree.nodes.witness)


def replay_step(vm: StepVM, root: Digest, witness: Sequence[bytes], step: Step) -> Sliced[StepResult | None]:
    """Return the step's result on the state with this root, or None if the witness is incomplete or invalid.

    The root and the witness may be hostile, but the step must have passed the stateless checks. All slices must run in
    one thread, and their number may differ between nodes.
    """
    try:
        tree = PartialTree.from_witness(root, witness)
    except InvalidWitnessError:
        return None
    yield None
    effects = yield from vm.function.run(tree, step)
    if isinstance(tree.nodes.failure, InvalidWitnessError):
        return None
    if isinstance(effects, LegFailure):
        return Void(step.item_id)
    return effects.result
