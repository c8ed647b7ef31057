"""A validator that stops reading from its connections for several seconds and then processes the backlog.

A real node closes a connection when its send queue is full. This behaviour models that limit as a message count, and so
exercises retransmission after a reconnection (F5, L2b).
"""

from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.testing.byzantine.host import Event
from sequencer.testing.simulation.byzantine.node import SimulatedBehaviour
from sequencer.testing.simulation.runtime.scheduler import SECOND

MAX_QUEUE_MESSAGES = 48
"""A peer disconnects when more of its messages than this are unread."""
STALL_SECONDS = (3, 12)
"""The range of the duration of a stall."""
READ_SECONDS = (1, 4)
"""The range of the time between stalls."""


class SlowReader(SimulatedBehaviour):
    """Alternates between reading normally and stalling."""

    name = "slow_reader"

    def start(self) -> None:
        self._is_stalled = False
        self._unread: list[MessageReceived] = []
        self.node.call_later(self.rng.randint(*READ_SECONDS) * SECOND, self._stall)

    def on_event(self, event: Event) -> bool:
        if not self._is_stalled or not isinstance(event, MessageReceived):
            return True
        self._unread.append(event)
        if sum(unread.peer == event.peer for unread in self._unread) > MAX_QUEUE_MESSAGES:
            self._overflow(event.peer)
        return False

    def _overflow(self, peer: ValidatorIndex) -> None:
        """Close the connection on the peer's behalf and discard its queued messages."""
        self._unread = [unread for unread in self._unread if unread.peer != peer]
        left, right = sorted((self.node.directory.get_node(peer), self.node.index))
        self.node.environment.network.break_connection(left, right)
        if self.is_correct(peer):
            self.record_fired()

    def _stall(self) -> None:
        self._is_stalled = True
        self.node.call_later(self.rng.randint(*STALL_SECONDS) * SECOND, self._resume)

    def _resume(self) -> None:
        self._is_stalled = False
        unread = self._unread
        self._unread = []
        for event in unread:
            self.node.handle(event)
        self.node.call_later(self.rng.randint(*READ_SECONDS) * SECOND, self._stall)
