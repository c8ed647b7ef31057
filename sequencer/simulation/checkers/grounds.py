"""Guard that the way to a vote's view is in the vote log with it: votes alone may not give it again. # D1"""

from __future__ import annotations

from typing import TYPE_CHECKING

from sequencer.simulation.checkers.knowledge import DecisionMonitor, Mind, is_of_view
from sequencer.simulation.checkers.ledger import Ledger
from sequencer.types.effects import Effect, PersistVote
from sequencer.types.events import Event
from sequencer.types.primitives import View
from sequencer.types.vote import VoteKind

if TYPE_CHECKING:
    from sequencer.simulation.runtime.node import SimulatedNode


class GroundMonitor(DecisionMonitor):
    """Every N and Z held above the finalized view and below a vote's is written down with it, or before. # D1"""

    def __init__(self, ledger: Ledger, validators: int) -> None:
        self._ledger = ledger
        self._logged: list[set[tuple[VoteKind, View]]] = [set() for _ in range(validators)]
        """Per validator: certificates in its vote log, or about to be."""

    def on_decided(self, node: SimulatedNode, mind: Mind, event: Event | None, effects: tuple[Effect, ...]) -> None:
        if event is None:
            self._logged[node.index] = set(node.store.durable.certificates)
        for effect in effects:
            if isinstance(effect, PersistVote) and is_of_view(effect.record):
                self._logged[node.index].update((held.kind, held.view) for held in effect.certificates)
                self._check(node.index, mind, effect.record.number)

    def _check(self, node: int, mind: Mind, voted: View) -> None:
        for view in range(mind.finalized_view + 1, voted):
            for kind in (VoteKind.NOTARIZE, VoteKind.NULLIFY):
                if mind.held_before(kind, view) and (kind, view) not in self._logged[node]:
                    detail = f"votes in view {voted} and does not log its certificate of view {view}"
                    self._ledger.report("D1", view, node, detail)
                    return
