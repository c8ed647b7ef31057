"""A validator that runs two unmodified replicas, called twins, with the same key and separate disks.

The twins see different messages and therefore equivocate. This behaviour assigns peers to them at random.
`scripts/twins` enumerates the assignments systematically.
"""

from collections.abc import Callable

from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.events import (
    Continued,
    ItemsChecked,
    ItemsGossiped,
    ItemsSubmitted,
    LoadedForPeer,
    MessageReceived,
    SnapshotInstalled,
    StateNodesStored,
    TimerFired,
)
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.primitives import ValidatorId
from sequencer.testing.byzantine.host import Effect, Event, FollowerRequest
from sequencer.testing.simulation.byzantine.node import ByzantineNode, SimulatedBehaviour
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND

REGROUP_SECONDS = (1, 5)
"""The range of the time between reassignments of the peers."""
_DRIVER_RESPONSES = (Continued, ItemsChecked, LoadedForPeer, SnapshotInstalled, StateNodesStored, TimerFired)
"""The events that answer a validator's own effects. The second twin gets them from its own driver."""


class Twins(SimulatedBehaviour):
    """Connects each peer to the first twin, the second twin or both."""

    name = "twins"

    def start(self) -> None:
        self._first_peers = frozenset(self.peers)
        self._second_peers: frozenset[ValidatorId] = frozenset()
        self._second = TwinNode(self.node, self._send_from_second)
        self._second.boot()
        self._regroup()

    def on_event(self, event: Event) -> bool:
        """Route a message to the sender's twins, client items to one random twin, and other outside events to both.

        Return whether the first twin should receive the event.
        """
        if isinstance(event, (FollowerRequest, *_DRIVER_RESPONSES)):
            return True
        if isinstance(event, MessageReceived):
            if event.peer in self._second_peers:
                self._second.handle(event)
            return event.peer in self._first_peers
        if isinstance(event, ItemsSubmitted | ItemsGossiped):
            is_second = self.rng.random() < 0.5
            if is_second:
                self._second.handle(event)
            return not is_second
        self._second.handle(event)
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        """Restrict the first twin's messages to its peers."""
        if isinstance(effect, Broadcast):
            return tuple(Send(peer, effect.message) for peer in sorted(self._first_peers))
        if isinstance(effect, Send) and effect.peer not in self._first_peers:
            return ()
        return (effect,)

    def _send_from_second(self, peers: tuple[ValidatorId, ...], message: PeerMessage) -> None:
        for peer in peers:
            if peer in self._second_peers:
                self.send(peer, message)

    def _regroup(self) -> None:
        choices = {peer: self.rng.choice(("first", "second", "both")) for peer in self.peers}
        self._first_peers = frozenset(peer for peer, choice in choices.items() if choice != "second")
        self._second_peers = frozenset(peer for peer, choice in choices.items() if choice != "first")
        self.node.call_later(self.rng.randint(*REGROUP_SECONDS) * SECOND, self._regroup)


class TwinNode(SimulatedNode):
    """The second twin. It has its own replica and disk, and uses the first twin's connections through `send`."""

    def __init__(self, first: ByzantineNode, send: Callable[[tuple[ValidatorId, ...], PeerMessage], None]) -> None:
        super().__init__(first.environment, first.config, first.index, 0)
        self._send = send

    def _on_send(self, effect: Send) -> None:
        self._send((effect.peer,), effect.message)

    def _on_broadcast(self, effect: Broadcast) -> None:
        self._send(tuple(peer for node, peer in self.directory.ids.items() if node != self.index), effect.message)
