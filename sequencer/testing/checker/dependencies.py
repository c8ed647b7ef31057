"""Say what has become of each dependency of a bundle, from the blocks alone (A16).

The limits are those of the specification. They are not imported, so that the checker notices if the node's differ.
"""

from enum import Enum

from sequencer.testing.invariants import ObservedChain

MIN_RETAINED_BLOCKS = 1_024
MIN_RETAINED_MS = 120_000
MAX_RETAINED_BLOCKS = 8_192
MAX_RETAINED_OUTCOMES = 65_536


class DependencyState(Enum):
    """The fate of a dependency up to the decision of its bundle. Each value continues "a dependency that"."""

    COMMITTED_EARLIER = "committed in an earlier block"
    ABORTED_EARLIER = "aborted in an earlier block"
    COMMITTED_IN_BLOCK = "committed in the same block"
    ABORTED_IN_BLOCK = "aborted in the same block"
    COMMITTED_LATER = "committed after a wait"
    ABORTED_LATER = "aborted after a wait"
    UNDECIDED = "was still undecided"
    ORDERED_LATER = "came later in the log"
    UNKNOWN = "was unknown"
    TOO_OLD = "was too old"

    @property
    def is_satisfied(self) -> bool:
        states = DependencyState
        return self in (states.COMMITTED_EARLIER, states.COMMITTED_IN_BLOCK, states.COMMITTED_LATER)

    @property
    def has_failed_at_position(self) -> bool:
        """Whether it had certainly failed when the log reached its bundle."""
        states = DependencyState
        return self in (states.ABORTED_EARLIER, states.ORDERED_LATER, states.UNKNOWN, states.TOO_OLD)

    @property
    def was_undecided_at_position(self) -> bool:
        """Whether it was certainly undecided when the log reached its bundle."""
        states = DependencyState
        return self in (states.COMMITTED_LATER, states.ABORTED_LATER, states.UNDECIDED)


def find_dependency_state(chain: ObservedChain, *, bundle_id: str, dependency: str) -> DependencyState:
    """Return the state of one dependency of a bundle that the chain has decided."""
    position = chain.positions[bundle_id]
    if dependency not in chain.positions:
        return DependencyState.UNKNOWN
    if chain.positions[dependency] > position:
        return DependencyState.ORDERED_LATER
    decision = chain.decisions.get(dependency)
    if decision is None or decision.height > chain.decisions[bundle_id].height:
        return DependencyState.UNDECIDED
    if decision.height > position.height:
        return DependencyState.COMMITTED_LATER if decision.is_committed else DependencyState.ABORTED_LATER
    if decision.height == position.height:
        return DependencyState.COMMITTED_IN_BLOCK if decision.is_committed else DependencyState.ABORTED_IN_BLOCK
    if not decision.is_committed:
        return DependencyState.ABORTED_EARLIER
    if _is_too_old(chain, between=range(decision.height + 1, position.height)):
        return DependencyState.TOO_OLD
    return DependencyState.COMMITTED_EARLIER


def _is_too_old(chain: ObservedChain, between: range) -> bool:
    """Return whether nodes must have forgotten an outcome after the blocks at these heights."""
    if not between:
        return False
    outcomes = chain.total_outcomes[between[-1]] - chain.total_outcomes[between[0] - 1]
    if len(between) >= MAX_RETAINED_BLOCKS or outcomes >= MAX_RETAINED_OUTCOMES:
        return True
    elapsed_ms = chain.times_ms[between[-1]] - chain.times_ms[between[0]]
    return len(between) >= MIN_RETAINED_BLOCKS and elapsed_ms >= MIN_RETAINED_MS
