"""What a new item waits for: its direct ancestors and its deps (A9b, A16)."""

from sequencer_spec.execution.entry import LogEntry, find_direct_ancestors
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.primitives import Digest

LOOK_BACK_HEIGHTS = 1_024
LOOK_BACK_MS = 120_000
MAX_LOOK_BACK_HEIGHTS = 8_192
LOOK_BACK_OUTCOMES = 65_536


def link_ancestors(state: ChainState, entry: LogEntry) -> None:
    """Find the item's direct ancestors. On a secured rollup it counts as writing every key (A9b, W2)."""
    for rollup in entry.rollups:
        if rollup in state.secured:
            entry.access[rollup] = None
        entry.direct_ancestors[rollup] = find_direct_ancestors(state.entries, rollup, entry.access[rollup])


def link_deps(state: ChainState, entry: LogEntry, bundle: Bundle) -> None:
    """Look up a bundle's deps at its position, and record the undecided ones and the first that has failed (A16)."""
    for dep in bundle.deps:
        pending = [other for other in state.undecided if other.item_id == dep]
        if pending:
            entry.pending_deps.append((dep, pending[0]))
        elif entry.failed_dep is None and not is_satisfied(state, dep):
            entry.failed_dep = dep


def is_satisfied(state: ChainState, dep: Digest) -> bool:
    """Return whether a dep has committed, and recently enough to be satisfied (A16)."""
    if dep not in state.committed or state.height - state.committed[dep] > MAX_LOOK_BACK_HEIGHTS:
        return False

    heights_between = range(state.committed[dep] + 1, state.height)
    times = [state.times_ms[height] for height in heights_between]
    if len(times) >= LOOK_BACK_HEIGHTS and times[-1] - times[0] >= LOOK_BACK_MS:
        return False
    return sum(state.outcome_counts[height] for height in heights_between) < LOOK_BACK_OUTCOMES
