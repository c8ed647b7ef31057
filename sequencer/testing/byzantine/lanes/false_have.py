"""A validator that sends false HAVE messages (L4).

A HAVE lists the batches that its sender stores. Peers use it to decide which batches are available and where to fetch
them (L5, L6).
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.peer_messages import Have, HaveEntry
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.testing.byzantine.behaviour import Behaviour

MAX_POSITION_LEAD = 6
"""The largest amount by which a lane position is overstated."""


class FalseHave(Behaviour):
    """Sends each peer a different false HAVE."""

    name = "false_have"

    def on_epoch(self) -> None:
        self._newest: dict[ValidatorIndex, HaveEntry] = {}

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Broadcast) or not isinstance(effect.message, Have):
            return (effect,)
        have = effect.message
        self._newest.update((entry.lane, entry) for entry in have.entries)
        return tuple(Send(peer, self.track(replace(self._falsify(have), epoch=have.epoch))) for peer in self.peers)

    def _falsify(self, have: Have) -> Have:
        choice = self.rng.randrange(4)
        if choice == 0:
            return Have((), have.delivered)
        if choice == 1:  # Announce two digests for each position.
            return Have(tuple(self._newest.values()) + self._make_conflicting_entries(), have.delivered)
        if choice == 2:  # Announce nonexistent batches in every lane.
            lanes = range(self.committee.size)
            entries = tuple(
                HaveEntry(lane, have.delivered[lane] + self._draw_lead(), self.draw_digest()) for lane in lanes
            )
            return Have(entries, tuple(position + self._draw_lead() for position in have.delivered))
        return Have(self._make_conflicting_entries(), (0,) * self.committee.size)

    def _make_conflicting_entries(self) -> tuple[HaveEntry, ...]:
        return tuple(HaveEntry(entry.lane, entry.position, self.draw_digest()) for entry in self._newest.values())

    def _draw_lead(self) -> int:
        return self.rng.randint(1, MAX_POSITION_LEAD)
