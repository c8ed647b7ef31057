"""A validator that proposes blocks in views that it does not lead, which peers must reject (V2)."""

from __future__ import annotations

from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.testing.byzantine.behaviour import Behaviour, make_child_header
from sequencer.testing.byzantine.host import SECOND

INTERVAL_US = 8 * SECOND
"""The longest time between attempts. Each attempt gets the validator banned."""


class OutOfTurnProposer(Behaviour):
    """Extends a proposal as soon as it arrives, in order to preempt the next leader."""

    name = "out_of_turn_proposer"

    def start(self) -> None:
        self._is_due = False
        self.repeat(INTERVAL_US, self._arm)

    def _arm(self) -> None:
        self._is_due = True

    def on_event(self, event: Event) -> bool:
        if self._is_due and isinstance(event, MessageReceived) and isinstance(event.message, Proposal):
            header = event.message.header
            if self.committee.get_leader(header.view + 1) != self.index:
                self._is_due = False
                self._propose_child(header)
        return True

    def _propose_child(self, parent: BlockHeader) -> None:
        header = make_child_header(parent)
        for peer in self.peers:
            self.send(peer, self.make_proposal(header, ()), self.rng.randint(0, SECOND // 4))
