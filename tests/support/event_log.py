"""A network event handler that records events and can apply backpressure."""

import trio

from p2p.network import (
    EventHandler,
    GossipArrived,
    NetworkEvent,
    OpenPeerDown,
    OpenPeerUp,
    Source,
    Validation,
    ValidationResult,
)


class EventLog(EventHandler):
    """Appends a network's events to `log`, and holds back the sources that a test has paused."""

    def __init__(self) -> None:
        self.log: list[NetworkEvent] = []
        self.open_peers: set[str] = set()
        """The known peers whose `open` stream is up. Their up and down events are not in `log`."""
        self.omitted: frozenset[str] = frozenset()
        """The ids of the peers to which no gossip is forwarded."""
        self._paused: set[Source] = set()
        self._changed = trio.lowlevel.ParkingLot()

    def on_event(self, event: NetworkEvent) -> None:
        if isinstance(event, OpenPeerUp):
            self.open_peers.add(event.name)
        elif isinstance(event, OpenPeerDown):
            self.open_peers.remove(event.name)
        else:
            self.log.append(event)
        self._changed.unpark_all()

    async def on_gossip(self, event: GossipArrived) -> Validation:
        """Reject data that starts with "invalid", and record all else. Data that starts with "stale" is ignored."""
        if event.data.startswith(b"invalid"):
            return Validation(ValidationResult.REJECT)
        await self.wait_for_capacity(event.topic)
        self.on_event(event)
        if event.data.startswith(b"for validators"):
            return Validation(ValidationResult.ACCEPT_FOR_VALIDATORS, self.omitted)
        result = ValidationResult.IGNORE if event.data.startswith(b"stale") else ValidationResult.ACCEPT
        return Validation(result, self.omitted)

    def has_capacity(self, source: Source) -> bool:
        return source not in self._paused

    async def wait_for_capacity(self, source: Source) -> None:
        while source in self._paused:
            await self._changed.park()

    def pause(self, source: Source) -> None:
        """Accept no messages from a stream or topic until `resume`."""
        self._paused.add(source)

    def resume(self) -> None:
        """Accept messages from all sources again."""
        self._paused.clear()
        self._changed.unpark_all()

    async def pop(self) -> NetworkEvent:
        """Wait for the oldest event and remove it."""
        while not self.log:
            await self._changed.park()
        return self.log.pop(0)
