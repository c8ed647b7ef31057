"""Check that the indexes and counters of a replica's pending table agree with its items (A8)."""

from typing import TYPE_CHECKING

from sequencer.testing.simulation.checkers.history import RunHistory

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode


def check_pending_table(history: RunHistory, node: SimulatedNode) -> None:
    """Report a violation if the pending table of a running node breaks one of its invariants."""
    if node.replica is None or not node.is_running:
        return
    engine = node.replica.engine
    try:
        engine.working.table.check_invariants()
    except AssertionError as error:
        history.report("A8", engine.state.height, node.index, str(error))
