"""Find the blocks that the executors of each external rollup still need (A49d).

Only its executors have the state of such a rollup. If they all stop, they need every later block to continue, and the
rollup is lost once no node has those blocks. The *needed blocks* of a rollup are those from its last certified roots
on. A node discards none of them if it *protects* the rollup, and otherwise keeps them only within its limit on size.
"""

from dataclasses import dataclass
from typing import NamedTuple

from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.protocol.primitives import Height


class NeededBlocks(NamedTuple):
    """The blocks that one rollup's executors still need."""

    rollup: str
    first_height: Height
    is_protected: bool


@dataclass(frozen=True, slots=True)
class NeededBlocksPolicy:
    """For which rollups a node keeps blocks."""

    protected_until: Height | None = None
    """The node protects the rollups that have started up to this height. Those of the genesis have started at 0."""
    abandoned: frozenset[str] = frozenset()
    """The names of the rollups that the operator has given up, and that therefore need no blocks."""

    def list_needed(self, state: ExecutedState) -> list[NeededBlocks]:
        """Return the needed blocks of each rollup according to a state."""
        genesis = state.amended_genesis
        needed = []
        for rollup in genesis.item_rules.external_rollups:
            name = genesis.get_rollup(rollup).name
            # A rollup that awaits its first roots has not changed, so its executors can start from any snapshot (A53).
            if name in self.abandoned or state.system.awaits_first_roots(rollup):
                continue
            is_protected = self.protected_until is not None and genesis.get_first_height(rollup) <= self.protected_until
            needed.append(NeededBlocks(name, state.system.get_certified_height(rollup), is_protected))
        return needed

    def find_holder(self, state: ExecutedState, stored_height: Height) -> NeededBlocks | None:
        """Return the needed blocks of a protected rollup if they include one of a node's blocks up to a height."""
        held = (needed for needed in self.list_needed(state) if needed.first_height < stored_height)
        return next((needed for needed in held if needed.is_protected), None)
