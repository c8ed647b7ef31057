"""Queries about secured rollups after the latest executed block."""

from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.extensions.secured_rollups.bonds import is_bonded
from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.steps import Step
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.secured_rollups.records import read_progress, read_segment
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.protocol.state.witness import PartialTree
from sequencer.vm.extensions.ethereum.execution import Sliced
from sequencer.vm.extensions.secured_rollups import StepVM
from sequencer.vm.interface import BlockContext, LegFailure


def make_security_context(executed: ExecutedState, rollup: RollupId) -> RollupContext:
    """Return a secured rollup as the next block would find it. Nothing that is written there affects the engine."""
    block = BlockContext(executed.height + 1, executed.time_ms + 1)
    return executed.config.security.make_context(rollup, Journal(executed.latest.system), block)


def find_final_state(executed: ExecutedState, rollup: RollupId) -> StateTree | None:
    """Return a validity rollup's state after its last final step, or None if this executor lacks later steps."""
    final = read_progress(executed.system.get, rollup).final
    log = executed.audits.get_step_log(rollup)
    oldest = read_segment(executed.system.get, rollup, final)
    if oldest is not None and len(log.segments.get(final, ())) < len(oldest.steps):
        return None
    return log.rewind(executed.latest.get_state(rollup), final)


def predict_void(executed: ExecutedState, rollup: RollupId, escape: Bundle) -> Sliced[LegFailure | None]:
    """Return why an escape would be void as the next step of a rollup that this node executes (W9f)."""
    state = executed.latest.get_state(rollup)
    vm = executed.config.vm_factories[rollup](state)
    assert isinstance(vm, StepVM)
    step = Step(escape, None, executed.height + 1, executed.time_ms + 1)
    result = yield from vm.function.run(PartialTree.from_tree(state), step)
    return result if isinstance(result, LegFailure) else None


def lacks_bond(executed: ExecutedState, rollup: RollupId, seat: int) -> bool:
    """Return whether the rollup is secured and ignores the signatures of this seat (W5)."""
    if (secured := executed.config.security.rollups.get(rollup)) is None:
        return False
    accounts = secured.seat_accounts[seat : seat + 1]
    return not any(is_bonded(executed.system.get, account, executed.config.parameters) for account in accounts)
