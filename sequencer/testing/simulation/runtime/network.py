"""A simulated network with the delivery guarantees of TCP (G4).

Every pair of nodes has one connection, with a votes stream and a data stream in each direction. An open stream
neither loses nor reorders messages. When a connection breaks, the messages in flight are lost, each side detects the
break after its own delay, and the nodes redial. Messages that a node sent before it crashed still arrive.

Links have no bandwidth. A response that a fault delays stands for a large one, whose bytes arrive meanwhile (R2c).
"""

import random
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from math import log
from typing import NamedTuple, Protocol

from sequencer.protocol.host.peer_messages import MESSAGE_TYPES, PeerMessage, Response, StreamKind, get_stream
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND, Scheduler

DIAL_DELAY_US = (200 * MILLISECOND, 1_200 * MILLISECOND)
"""The range of the backoff before a broken connection is redialled."""
DIAL_RETRY_US = 250 * MILLISECOND
"""The interval between failed dial attempts."""
LOST = -1
"""The value that `SimulatedNetwork.intercept` returns to drop a message without breaking the connection."""
MAX_DETECTION_DELAY_US = 1_000 * MILLISECOND
"""The longest time that a node needs to detect a broken connection."""
MAX_REDELIVERED = 8
"""The number of messages that a duplication fault can redeliver after a reconnection."""
PROGRESS_INTERVAL_US = 200 * MILLISECOND
PROGRESS_BYTES = (0, 4 << 10, 32 << 10, 256 << 10)
"""The bytes of a delayed response that arrive per interval, from a silent, a trickling, a slow and a fast sender."""

FaultCallback = Callable[..., None]
"""A callback that receives the indices of the nodes that a fault has just affected."""


@dataclass(frozen=True, slots=True)
class DelayProfile:
    """Message delays of one run: `base_us` plus an exponential tail of mean `tail_us`, capped."""

    base_us: int
    tail_us: int
    cap_us: int
    """The cap on the tail. It keeps delays within the bound that the protocol assumes for liveness."""


class NetworkListener(Protocol):
    """The interface through which the network notifies a node."""

    is_running: bool

    def on_connected(self, peer: int) -> None: ...

    def on_disconnected(self, peer: int) -> None: ...

    def on_progress(self, peer: int, size: int) -> None: ...

    def on_message(self, peer: int, message: PeerMessage) -> None: ...


@dataclass(eq=False, slots=True)
class Impairment:
    """An additional delay that a fault applies to messages on a link."""

    rng: random.Random
    on_fired: FaultCallback
    max_extra_us: int
    """Largest additional delay."""
    stream: StreamKind | None = None
    """The affected stream, or None for both."""
    hold_until_us: int = 0
    """No message arrives before this virtual time."""
    counts_reordering_only: bool = False
    """Count the fault as fired only when a later message on the other stream arrives first."""


class Route(NamedTuple):
    """How one node uses its connection to another (E6)."""

    peer: int | None
    """The id under which its replica knows the other node, or None if it only serves that node's requests."""
    is_mesh: bool
    """Whether both accept each other as validators. Otherwise only requests for data and their responses pass."""


@dataclass(eq=False, slots=True)
class Link:
    """One direction of a connection, as its sender sees it."""

    source: int
    target: int
    rng: random.Random
    """The source of this direction's delays."""
    route: Route
    """It is fixed while the connection lasts."""
    is_open: bool = False
    """Whether the sender believes that the connection is open."""
    is_up: bool = False
    """Whether messages actually arrive."""
    is_new: bool = False
    """Whether the connection is established but the sender has not been notified yet."""
    incarnation: int = 0
    """Incremented when the link opens or breaks. Messages from an earlier incarnation are lost."""
    votes_us: int = 0
    """Arrival of the newest message on the votes stream."""
    data_us: int = 0
    """Arrival of the newest message on the data stream."""
    impairments: list[Impairment] = field(default_factory=list)
    on_loss: FaultCallback | None = None
    """Called for each message that is lost to the most recent break."""
    sent: int = 0
    """The number of messages sent while the link was impaired."""
    newest_arrived: int = 0
    """The highest serial number among those messages that has arrived."""
    recorded: deque[PeerMessage] | None = None
    """The most recently delivered messages, while a duplication fault is active."""
    _on_repeat: FaultCallback | None = None

    def start_recording(self, on_repeat: FaultCallback) -> None:
        """Start recording delivered messages so that they are delivered again after the next reconnection."""
        self.recorded = deque(maxlen=MAX_REDELIVERED)
        self._on_repeat = on_repeat

    def stop_recording(self) -> None:
        self.recorded = self._on_repeat = None

    def pop_recorded(self) -> tuple[tuple[PeerMessage, ...], FaultCallback | None]:
        """Return the recorded messages and their callback, and stop recording if there were any."""
        repeats = tuple(self.recorded or ())
        on_repeat = self._on_repeat
        if repeats:
            self.stop_recording()
        return repeats, on_repeat


@dataclass(frozen=True, slots=True)
class Partition:
    """The pairs of nodes that one fault disconnects."""

    pairs: tuple[tuple[int, int], ...]


class SimulatedNetwork:
    """A full mesh of `validators` nodes and the `followers` that come after them in the numbering."""

    def __init__(
        self, scheduler: Scheduler, seed: str, validators: int, profile: DelayProfile, followers: int = 0
    ) -> None:
        size = validators + followers
        self.validators = validators
        self._scheduler = scheduler
        self._rng = random.Random(f"{seed}/connections")
        self._profile = profile
        self._endpoints: list[NetworkListener] = []
        self.find_route: Callable[[int, int], Route] = self._find_fixed_route
        """Maps (source, target) to the route that a new connection would have."""
        self._links = [
            [
                Link(source, target, random.Random(f"{seed}/link/{source}/{target}"), self.find_route(source, target))
                for target in range(size)
            ]
            for source in range(size)
        ]
        self._partitions: list[Partition] = []
        self.intercept: Callable[[int, int, PeerMessage], int | None] | None = None
        """A hook that maps (source, target, message) to a delay in microseconds, `LOST`, or None for the default."""

    def _find_fixed_route(self, source: int, target: int) -> Route:
        return Route(target if target < self.validators else None, max(source, target) < self.validators)

    def update_routes(self, node: int) -> None:
        """Break those of a node's connections whose routes are outdated. They are then dialled again."""
        for peer in range(len(self._endpoints)):
            links = (self._links[node][peer], self._links[peer][node])
            if any(link.is_up and link.route != self.find_route(link.source, link.target) for link in links):
                self.break_connection(min(node, peer), max(node, peer))

    def attach(self, endpoints: list[NetworkListener]) -> None:
        """Register the nodes and schedule the first dial of every connection."""
        self._endpoints = endpoints
        for left in range(len(endpoints)):
            for right in range(left + 1, len(endpoints)):
                self._scheduler.call_after(self._rng.randint(0, 20 * MILLISECOND), self._dial, left, right)

    def get_link(self, source: int, target: int) -> Link:
        """Return one direction of a connection."""
        return self._links[source][target]

    def send(self, source: int, target: int, message: PeerMessage) -> None:
        """Send a message. It is silently lost if the connection is closed or broken."""
        link = self._links[source][target]
        if not link.is_open:
            return
        if not link.is_up:
            self._lose(link)
            return
        delay_us = None if self.intercept is None else self.intercept(source, target, message)
        if delay_us == LOST:
            return
        arrival_us = self._scheduler.now_us + (self._draw_delay(link) if delay_us is None else delay_us)
        if link.impairments:
            self._send_impaired(link, message, arrival_us)
        else:
            arrival_us = _queue(link, message, arrival_us)
            self._scheduler.call_at(arrival_us, self._deliver, link, link.incarnation, message)

    def broadcast(self, source: int, message: PeerMessage) -> None:
        """Send to every node on the validator mesh."""
        for target in range(self.validators):
            if target != source and self._links[source][target].route.is_mesh:
                self.send(source, target, message)

    def _draw_delay(self, link: Link) -> int:
        profile = self._profile
        tail_us = int(-log(1.0 - link.rng.random()) * profile.tail_us)
        return profile.base_us + min(tail_us, profile.cap_us)

    def _send_impaired(self, link: Link, message: PeerMessage, arrival_us: int) -> None:
        """Apply the link's impairments, without delaying the message past `HEAL_US`, when they all end."""
        stream = get_stream(message)
        applied = []
        latest_us = max(arrival_us, HEAL_US)
        for impairment in link.impairments:
            if impairment.stream in (None, stream):
                extra_us = int(impairment.rng.random() * impairment.max_extra_us)
                arrival_us = min(max(arrival_us + extra_us, impairment.hold_until_us), latest_us)
                applied.append(impairment)
        link.sent += 1
        arrival_us = _queue(link, message, arrival_us)
        self._scheduler.call_at(
            arrival_us, self._deliver_impaired, link, link.incarnation, message, link.sent, tuple(applied)
        )
        size = PROGRESS_BYTES[link.sent % len(PROGRESS_BYTES)]
        if size and isinstance(MESSAGE_TYPES[type(message)].limit, Response):
            for time_us in range(self._scheduler.now_us + PROGRESS_INTERVAL_US, arrival_us, PROGRESS_INTERVAL_US):
                self._scheduler.call_at(time_us, self._report_progress, link, link.incarnation, size)

    def _report_progress(self, link: Link, incarnation: int, size: int) -> None:
        if link.incarnation == incarnation and self._links[link.target][link.source].is_open:
            self._endpoints[link.target].on_progress(link.source, size)

    def _deliver_impaired(
        self, link: Link, incarnation: int, message: PeerMessage, number: int, applied: tuple[Impairment, ...]
    ) -> None:
        if link.incarnation == incarnation:
            is_overtaken = number < link.newest_arrived
            link.newest_arrived = max(number, link.newest_arrived)
            for impairment in applied:
                if is_overtaken or not impairment.counts_reordering_only:
                    impairment.on_fired(link.source, link.target)
        self._deliver(link, incarnation, message)

    def _deliver(self, link: Link, incarnation: int, message: PeerMessage) -> None:
        if link.incarnation != incarnation:
            self._lose(link)
            return
        if link.recorded is not None:
            link.recorded.append(message)
        self._endpoints[link.target].on_message(link.source, message)

    def _lose(self, link: Link) -> None:
        if link.on_loss is not None:
            link.on_loss(link.source, link.target)

    def break_connection(self, left: int, right: int, on_loss: FaultCallback | None = None) -> None:
        """Break a connection and schedule the redial. `on_loss` is called for each lost message."""
        for source, target in ((left, right), (right, left)):
            link = self._links[source][target]
            _break(link, on_loss)
            if link.is_open:
                self._scheduler.call_after(
                    self._rng.randint(0, MAX_DETECTION_DELAY_US), self._detect_break, link, link.incarnation
                )
        self._scheduler.call_after(self._rng.randint(*DIAL_DELAY_US), self._dial, left, right)

    def _detect_break(self, link: Link, incarnation: int) -> None:
        if link.is_open and link.incarnation == incarnation:
            link.is_open = False
            self._endpoints[link.source].on_disconnected(link.target)

    def _dial(self, left: int, right: int) -> None:
        """Connect two running nodes, retrying while they are partitioned or one has not detected the last break."""
        forward = self._links[left][right]
        backward = self._links[right][left]
        is_connected = forward.is_up and backward.is_up
        if is_connected or not (self._endpoints[left].is_running and self._endpoints[right].is_running):
            return
        if forward.is_open or backward.is_open or self.is_partitioned(left, right):
            self._scheduler.call_after(DIAL_RETRY_US, self._dial, left, right)
            return
        for link in (forward, backward):
            self._open(link)

    def _open(self, link: Link) -> None:
        link.incarnation += 1
        link.route = self.find_route(link.source, link.target)
        link.is_up = link.is_new = True
        opened_us = self._scheduler.now_us + self._rng.randint(1, 30 * MILLISECOND)
        back = self._links[link.target][link.source]
        back.votes_us = back.data_us = opened_us  # No message may arrive before the node is notified of the connection.
        self._scheduler.call_at(opened_us, self._announce, link, link.incarnation)

    def _announce(self, link: Link, incarnation: int) -> None:
        if link.incarnation == incarnation:
            link.is_open = True
            link.is_new = False
            self._endpoints[link.source].on_connected(link.target)
            self._repeat(link)

    def _repeat(self, link: Link) -> None:
        """Redeliver the recorded messages from before the break."""
        repeats, on_repeat = link.pop_recorded()
        for message in repeats:
            arrival_us = _queue(link, message, self._scheduler.now_us + self._draw_delay(link))
            self._scheduler.call_at(arrival_us, self._deliver_again, link, link.incarnation, message, on_repeat)

    def _deliver_again(
        self, link: Link, incarnation: int, message: PeerMessage, on_repeat: FaultCallback | None
    ) -> None:
        if link.incarnation == incarnation and on_repeat is not None:
            on_repeat(link.source, link.target)
        self._deliver(link, incarnation, message)

    def drop_node(self, node: int) -> None:
        """Close all connections of a node that crashed."""
        for peer in range(len(self._endpoints)):
            if peer != node:
                self._close_after_crash(self._links[node][peer], self._links[peer][node])
                self._scheduler.call_after(
                    self._rng.randint(*DIAL_DELAY_US), self._dial, min(node, peer), max(node, peer)
                )

    def _close_after_crash(self, link: Link, back: Link) -> None:
        """Close a crashed sender's connection. Its messages in flight arrive before the peer detects the close."""
        link.is_open = False
        _break(back, None)
        if link.is_new:
            _break(link, None)  # The crashed node never used this connection.
        if back.is_open:
            detected_us = self._scheduler.now_us + self._rng.randint(0, MAX_DETECTION_DELAY_US)
            detected_us = max(detected_us, link.votes_us, link.data_us)
            self._scheduler.call_at(detected_us, self._detect_break, back, back.incarnation)
        else:
            _break(link, None)  # The peer was never notified of this connection.

    def reconnect_node(self, node: int) -> None:
        """Dial all peers of a node that restarted."""
        for peer in range(len(self._endpoints)):
            if peer != node:
                self._scheduler.call_after(
                    self._rng.randint(0, DIAL_DELAY_US[0]), self._dial, min(node, peer), max(node, peer)
                )

    def is_connected(self, source: int, target: int) -> bool:
        """Return whether a message from `source` to `target` would currently be transmitted."""
        link = self._links[source][target]
        return link.is_open and link.is_up

    def partition(self, pairs: Sequence[tuple[int, int]], on_loss: FaultCallback | None = None) -> Partition:
        """Disconnect the given (lower index, higher index) pairs until `heal` is called with the result."""
        partition = Partition(tuple(pairs))
        self._partitions.append(partition)
        for left, right in partition.pairs:
            self.break_connection(left, right, on_loss)
        return partition

    def heal(self, partition: Partition) -> None:
        """Remove a partition. Other partitions of the same pairs remain in effect."""
        self._partitions = [other for other in self._partitions if other is not partition]

    def is_partitioned(self, one: int, other: int) -> bool:
        """Return whether a fault keeps two nodes from connecting."""
        pair = (min(one, other), max(one, other))
        return any(pair in partition.pairs for partition in self._partitions)


def _break(link: Link, on_loss: FaultCallback | None) -> None:
    """Mark the link as broken, which drops its messages in flight."""
    if link.is_up:
        link.is_up = link.is_new = False
        link.incarnation += 1
        link.on_loss = on_loss


def _queue(link: Link, message: PeerMessage, arrival_us: int) -> int:
    """Reserve and return an arrival time that preserves the order of the message's stream."""
    if get_stream(message) is StreamKind.VOTES:
        if arrival_us <= link.votes_us:
            arrival_us = link.votes_us + 1
        link.votes_us = arrival_us
    else:
        if arrival_us <= link.data_us:
            arrival_us = link.data_us + 1
        link.data_us = arrival_us
    return arrival_us
