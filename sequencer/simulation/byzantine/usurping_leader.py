"""Replace E7, each view has one leader: it proposes in views that others lead, before they do. # V2"""

from __future__ import annotations

from dataclasses import replace

from sequencer.simulation.byzantine.behaviour import Behaviour
from sequencer.simulation.runtime.scheduler import SECOND
from sequencer.types.block import BlockHeader, Proposal
from sequencer.types.events import Event, MessageReceived

PAUSE_US = 8 * SECOND
"""Between two attempts, at most; correct validators ban it for each."""


class UsurpingLeader(Behaviour):
    """Follows another's block with one of its own, as soon as it has seen it."""

    name = "usurping_leader"

    def start(self) -> None:
        """Make an attempt from time to time."""
        self._is_due = False
        self.repeat(PAUSE_US, self._begin)

    def _begin(self) -> None:
        self._is_due = True

    def see(self, event: Event) -> bool:
        """Propose the block after the one that comes."""
        if self._is_due and isinstance(event, MessageReceived) and isinstance(event.message, Proposal):
            header = event.message.header
            if self.committee.get_leader(header.view + 1) != self.node.index:
                self._is_due = False
                self._usurp(header)
        return True

    def _usurp(self, parent: BlockHeader) -> None:
        header = replace(
            parent,
            view=parent.view + 1,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=parent.time_ms + 1,
        )
        for peer in self.peers:
            self.send(peer, self.make_proposal(header, ()), self.rng.randint(0, SECOND // 4))
