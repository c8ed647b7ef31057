"""A validator that withholds its own batches from some peers and ignores all requests for them (L2).

The victims must fetch the batches from other validators before they can deliver the blocks that order them (L6).
"""

from __future__ import annotations

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.host.effects import Effect, LoadBatches, Send
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.protocol.host.peer_messages import Batches, Have
from sequencer.protocol.primitives import Position, ValidatorId
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import BoundedDict

ROTATION_BATCHES = 8
"""The number of batches after which new victims are drawn."""


class WithholdingLane(Behaviour):
    """Withholds batches from just under a third of the validators, or from all peers but one."""

    name = "withholding_lane"

    def on_epoch(self) -> None:
        self._victims: dict[int, frozenset[ValidatorId]] = BoundedDict()
        self._withheld: dict[ValidatorId, Position] = {}

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, LoadBatches) and effect.lane == self.index:
            return ()
        if not isinstance(effect, Send):
            return (effect,)
        message = effect.message
        if isinstance(message, Batches) and message.lane == self.index:
            return ()
        if isinstance(message, Batch) and effect.peer in self._get_victims(message.header.position):
            self._withheld.setdefault(effect.peer, message.header.position)
            return ()
        return (effect,)

    def on_event(self, event: Event) -> bool:
        """Count the behaviour as fired when a victim reports that it has delivered a withheld batch."""
        if isinstance(event, MessageReceived) and isinstance(event.message, Have):
            position = self._withheld.get(event.peer)
            if position is not None and event.message.delivered[self.index] >= position:
                del self._withheld[event.peer]
                if self.is_correct(event.peer):
                    self.record_fired()
        return True

    def _get_victims(self, position: Position) -> frozenset[ValidatorId]:
        rotation = position // ROTATION_BATCHES
        if rotation not in self._victims:
            minority = max(1, (self.committee.size - 1) // 3)
            count = self.rng.choice((minority, len(self.peers) - 1))
            self._victims[rotation] = frozenset(self.rng.sample(self.peers, count))
        return self._victims[rotation]
