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
    """Checks that the certificates that justify a vote are logged no later than the vote (D1).

    These are the notarizations and nullifications between the finalized view and the vote's view. After a crash, the
    logged votes alone may not be enough to rebuild them.
    """

    def __init__(self, ledger: Ledger, validators: int) -> None:
        self._ledger = ledger
        self._logged: list[set[tuple[VoteKind, View]]] = [set() for _ in range(validators)]
        """Per validator: the certificates that it has logged or queued for logging."""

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
                    detail = f"voted in view {voted} without logging its certificate for view {view}"
                    self._ledger.report("D1", view, node, detail)
                    return
