"""The interface between Byzantine behaviours and the node that runs them."""

from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

from sequencer.protocol.host import effects, events
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.host.stored_data import StoreRequest
from sequencer.protocol.items.attestation import ExecutorVote
from sequencer.protocol.primitives import Digest, Epoch, Instant, ValidatorId, View

if TYPE_CHECKING:
    from sequencer.replica.config import ReplicaConfig
    from sequencer.replica.replica import Replica

MILLISECOND = 1_000
"""One millisecond in microseconds, the unit of the behaviours' delays."""
SECOND = 1_000_000
MAX_TABLE_ENTRIES = 1_024


@dataclass(frozen=True, slots=True)
class FollowerRequest:
    """The event that a follower, which is a full node or an executor, has asked this node for blocks or other data."""

    follower: str
    """An opaque name of the follower."""
    message: StoreRequest


@dataclass(frozen=True, slots=True)
class FollowerResponse:
    """The effect that sends a message to a follower: a response, a commitment certificate or evidence."""

    follower: str
    message: PeerMessage


Event: TypeAlias = events.Event | FollowerRequest
"""What a behaviour can drop: the replica's events, and the requests of followers, which bypass the replica."""
Effect: TypeAlias = effects.Effect | FollowerResponse
"""What a behaviour can replace: the replica's effects, and the messages to followers."""


class BoundedDict[KeyT, ValueT](OrderedDict[KeyT, ValueT]):
    """A dictionary that keeps its newest `MAX_TABLE_ENTRIES` keys, because a devnet can run indefinitely."""

    def __setitem__(self, key: KeyT, value: ValueT) -> None:
        super().__setitem__(key, value)
        if len(self) > MAX_TABLE_ENTRIES:
            self.popitem(last=False)


class Adversary:
    """The state that behaviours share. A simulation has one for all its nodes, and a real process has its own."""

    def __init__(self, members: frozenset[ValidatorId], on_action: Callable[[str], None] | None = None) -> None:
        """Create the state. `on_action` receives the name of each behaviour when it first acts."""
        self._on_action = on_action
        self.actions: Counter[str] = Counter()
        """How often each behaviour deviated from the protocol, whether or not that affected anybody."""
        self.members = members
        """The Byzantine validators."""
        self.proposal_recipients: dict[tuple[Epoch, View], dict[Digest, set[ValidatorId]]] = BoundedDict()
        """For each epoch and view with an equivocating leader, the peers that were sent each block."""
        self.fired: Counter[str] = Counter()
        """How often each behaviour affected a correct validator."""
        self.tracked: dict[int, tuple[PeerMessage, str]] = BoundedDict()

    def record_action(self, name: str) -> None:
        """Count one action of the behaviour `name`."""
        self.actions[name] += 1
        if self.actions[name] == 1 and self._on_action is not None:
            self._on_action(name)

    def record_fired(self, name: str) -> None:
        """Count that a behaviour affected a correct validator. It has then acted, even if no hook has shown that."""
        self.fired[name] += 1
        if name not in self.actions:
            self.record_action(name)

    def track(self, message: PeerMessage, name: str) -> None:
        """Attribute this message object to the behaviour `name`."""
        self.tracked[id(message)] = (message, name)  # Holding a reference prevents reuse of the id.

    def record_delivery(self, message: PeerMessage) -> None:
        """Count a message to a correct validator as a firing of the behaviour that tracks it, if any."""
        if entry := self.tracked.get(id(message)):
            self.record_fired(entry[1])


class BehaviourHost(Protocol):
    """A validator or an executor that passes its events and effects through behaviours."""

    @property
    def config(self) -> ReplicaConfig: ...

    @property
    def adversary(self) -> Adversary: ...

    @property
    def replica(self) -> Replica | None:
        """The replica, or None while the node is down."""

    @property
    def is_running(self) -> bool: ...

    def get_instant(self) -> Instant:
        """Return the time on this node's clocks."""

    def perform(self, effect: Effect) -> None:
        """Perform an effect without passing it through the behaviours. Do nothing while the node is down."""

    def serve(self, request: FollowerRequest) -> None:
        """Answer a follower's request without showing it to the behaviours. They do see the response."""

    @property
    def vote_recipients(self) -> Sequence[int]:
        """The nodes that an executor can address one by one. A real network has none, since gossip reaches all."""

    def send_votes(self, recipient: int, votes: tuple[ExecutorVote, ...]) -> None:
        """Send executor votes to one of `vote_recipients`, as if all the gossip that forwards them were lost."""

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> None:
        """Run `callback(*args)` after `delay_us` microseconds."""
