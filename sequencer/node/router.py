"""Translate between the network's peer names and bytes and the replica's validator indices and messages.

Incoming messages are filtered by type and then decoded. Messages from validators and gossip go to the driver's inbox.
Requests from followers (full nodes and executors) go to the `FollowerServer`. A peer that sends an undecodable message
is banned (G4).

Executors are dedicated nodes that run an external rollup in place of the validators.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING

import trio
from structlog.typing import FilteringBoundLogger

from p2p.network import (
    FollowerDown,
    FollowerUp,
    GossipArrived,
    MessageArrived,
    Network,
    NetworkEvent,
    PeerDown,
    PeerUp,
    Source,
    ValidationResult,
)
from p2p.protocols import BAN_SECONDS, ChannelName
from sequencer.errors import DecodeError, PeerError
from sequencer.node.follower_server import FollowerServer
from sequencer.node.gossip import check_envelope
from sequencer.node.inbox import Inbox
from sequencer.node.logs import WireRecorder
from sequencer.node.peer_limiter import PeerLimiter
from sequencer.node.verdict_gossip import VerdictValidator
from sequencer.types.epoch_change import Membership
from sequencer.types.events import (
    ExecutorVotesReceived,
    ItemsGossiped,
    MessageReceived,
    PeerConnected,
    PeerDisconnected,
)
from sequencer.types.genesis import Genesis
from sequencer.types.item import CheckedItem
from sequencer.types.peer_messages import (
    Channel,
    PeerMessage,
    decode_message,
    encode_message,
    get_channel,
    peek_message_type,
)
from sequencer.types.primitives import ValidatorIndex

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

_BULK_SOURCES: tuple[Source, ...] = ("data", "open", "items")


class MessageRouter:
    """Encodes a node's outgoing messages, and decodes and dispatches its incoming ones."""

    _inbox: Inbox

    def __init__(
        self,
        network: Network,
        genesis: Genesis,
        *,
        is_validator: bool,
        is_item_wanted: Callable[[bytes], bool],
        is_worth_gossiping: Callable[[CheckedItem], bool],
        followers: FollowerServer,
        log: FilteringBoundLogger,
        recorder: WireRecorder | None,
    ) -> None:
        self.counters: Counter[str] = Counter()
        self._network = network
        self._names = [validator.name for validator in genesis.validators]
        self._indices = {name: index for index, name in enumerate(self._names)}
        self._is_validator = is_validator
        self._item_rules = genesis.item_rules
        self._is_item_wanted = is_item_wanted
        self._is_worth_gossiping = is_worth_gossiping
        self._verdicts = VerdictValidator(genesis)
        self._followers = followers
        self._log = log
        self._recorder = recorder
        self._limiters: dict[str, PeerLimiter] = {}
        self._banned: set[str] = set()
        """Banned peers that have not reconnected. Their messages that are still queued are dropped."""

    def send(self, peer: ValidatorIndex, message: PeerMessage) -> None:
        """Queue a message for one validator. It is dropped if the peer is down or its queue is full."""
        if self._is_sendable(message):
            name, channel, payload = self._names[peer], self._get_channel_name(message), encode_message(message)
            if name in self._limiters:
                self._limiters[name].on_sent(message, len(payload), trio.current_time())
            if not self._network.send(name, channel, payload):
                self.counters[f"{channel}_not_sent"] += 1

    def broadcast(self, message: PeerMessage) -> None:
        """Queue a message for every other validator, encoded once."""
        if self._is_sendable(message):
            self._network.broadcast(self._get_channel_name(message), encode_message(message))

    def ban(self, peer: ValidatorIndex, reason: str) -> None:
        """Disconnect a validator that violated the protocol, and reject it for `BAN_SECONDS`."""
        self._ban(self._names[peer], reason)

    def update_membership(self, membership: Membership) -> None:
        """Connect to the validators of the current and neighbouring epochs, and disconnect from all others (E6)."""

    def _ban(self, name: str, reason: str) -> None:
        if name in self._banned:
            return
        self._banned.add(name)
        self.counters["peers_banned"] += 1
        self._log.warning("peer_banned", peer=name, seconds=BAN_SECONDS, reason=reason)
        self._network.ban(name, BAN_SECONDS)

    def _is_sendable(self, message: PeerMessage) -> bool:
        # Validators accept only requests from a full node.
        return self._is_validator or self._followers.is_request(type(message))

    def _get_channel_name(self, message: PeerMessage) -> ChannelName:
        if not self._is_validator:
            return "open"
        return "votes" if get_channel(message) is Channel.VOTES else "data"

    async def run(self, inbox: Inbox, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the network, with this router as its event handler, until cancelled."""
        self._inbox = inbox
        await self._network.run(self, task_status=task_status)

    def has_capacity(self, source: Source) -> bool:
        return self._inbox.has_capacity(is_bulk=source in _BULK_SOURCES)

    async def wait_for_capacity(self, source: Source) -> None:
        await self._inbox.wait_for_capacity(is_bulk=source in _BULK_SOURCES)

    def on_event(self, event: NetworkEvent) -> None:
        match event:
            case PeerUp(name):
                self._banned.discard(name)
                self._limiters[name] = PeerLimiter(self.counters, len(self._indices) - 1)
                self._log.info("peer_connected", peer=name)
                self._inbox.put_nowait(PeerConnected(self._indices[name]))
            case PeerDown(name):
                del self._limiters[name]
                self._log.warning("peer_disconnected", peer=name)
                self._inbox.put_nowait(PeerDisconnected(self._indices[name]))
            case MessageArrived():
                self._receive(event)
            case FollowerUp(name):
                self._banned.discard(name)
                self.counters["followers_up"] += 1
            case FollowerDown(name):
                self._banned.discard(name)
                self._followers.on_disconnected(name)
                self.counters["followers_down"] += 1

    async def on_gossip(self, event: GossipArrived) -> ValidationResult:
        try:
            is_useful = await (self._receive_items if event.topic == "items" else self._receive_votes)(event.data)
        except PeerError:
            self.counters["gossip_envelopes_invalid"] += 1
            return ValidationResult.REJECT
        return ValidationResult.ACCEPT if is_useful else ValidationResult.IGNORE

    async def _receive_items(self, data: bytes) -> bool:
        """Queue an envelope's items, and return whether one is new and would cost its sender a fee."""
        if not self.has_capacity("items"):
            self.counters["gossip_envelopes_dropped"] += 1
            return False
        checked = await check_envelope(data, self._item_rules, self._is_item_wanted)
        if checked:
            self.counters["gossip_items_received"] += len(checked)
            self._inbox.put_nowait(ItemsGossiped(tuple(checked), checked))
        return any(map(self._is_worth_gossiping, checked.values()))

    async def _receive_votes(self, data: bytes) -> bool:
        """Queue an envelope's executor votes, and return whether one is new."""
        await self.wait_for_capacity("verdicts")
        votes, is_new = self._verdicts.unpack(data)
        self.counters["gossip_verdicts_received"] += len(votes)
        self._inbox.put_nowait(ExecutorVotesReceived(votes))
        return is_new

    def _receive(self, event: MessageArrived) -> None:
        if event.name in self._banned:
            self.counters["messages_from_banned"] += 1
            return
        try:
            message = self._decode(event)
        except PeerError as error:
            self._ban(event.name, str(error))
            return
        if message is None:
            return
        self.counters[f"{event.channel}_received"] += 1
        sender = self._indices.get(event.name)
        if sender is None:
            self._followers.receive(event.name, message)
            return
        if self._recorder is not None:
            self._recorder.record(sender, message)
        self._inbox.put_nowait(MessageReceived(sender, message))

    def _decode(self, event: MessageArrived) -> PeerMessage | None:
        """Return the decoded message, or None if it was filtered out. Raises `PeerError` if it is malformed."""
        limiter = self._limiters.get(event.name)
        kind = peek_message_type(event.payload)
        if limiter is not None and not limiter.admit(kind, trio.current_time()):
            return None
        if event.name not in self._indices and not self._followers.is_request(kind):
            self._followers.reject(event.name)
            return None
        # The open channel carries a subset of the data channel's message types.
        channel = Channel.VOTES if event.channel == "votes" else Channel.DATA
        try:
            return decode_message(event.payload, channel)
        except DecodeError:
            self.counters["messages_undecodable"] += 1
            raise
