"""One validator or follower that is connected to the node under test, and does what a case tells it."""

from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from p2p import network as events
from p2p.libp2p_network import Libp2pNetwork
from p2p.protocols import StreamName, TopicName
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.vote import Vote
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.peer_messages import (
    Hello,
    PeerMessage,
    StreamKind,
    decode_message,
    decode_open_message,
    encode_message,
    get_stream,
)
from sequencer.testing.conformance.peer.chain import NODE, ScriptedChain
from sequencer.testing.conformance.peer.exchange import Exchange, describe
from sequencer.testing.conformance.results import CaseFailed

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

NODE_NAME = "node"
POLL_SECONDS = 0.005
MAX_RECEIVED_MESSAGES = 4_096
MAX_RECEIVED_BYTES = 16 << 20


class ScriptedPeer(events.EventHandler):
    """Greets the node, answers its requests, and keeps its newest messages for `expect`."""

    def __init__(self, config: events.NetworkConfig, chain: ScriptedChain, exchange: Exchange, seconds: float) -> None:
        self.name = config.name
        self.network = Libp2pNetwork(replace(config, log_info=self._record_end))
        self.scope = trio.CancelScope()
        self.make_hello: Callable[[], Hello] = chain.make_hello
        self.answer: Callable[[PeerMessage], PeerMessage | None] = chain.answer
        self.connections = self.disconnections = 0
        self.records_received = True
        """False for a peer whose copies of broadcasts would only lengthen the exchange."""
        self.greeting: PeerMessage | None = None
        """The node's first message on the votes stream."""
        self._is_follower = config.votes is None
        self._genesis = chain.genesis
        self._exchange = exchange
        self._seconds = seconds
        self._received: deque[tuple[object, int]] = deque()
        self._received_bytes = 0

    async def run(self, *, task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        with self.scope:
            await self.network.run(self, task_status=task_status)

    def on_event(self, event: events.NetworkEvent) -> None:
        if isinstance(event, events.OpenPeerUp if self._is_follower else events.PeerUp):
            self.connections += 1
            if not self._is_follower:
                self.send(self.make_hello())
        elif isinstance(event, events.OpenPeerDown if self._is_follower else events.PeerDown):
            self.disconnections += 1
        elif isinstance(event, events.GossipArrived):
            self._exchange.record(NODE_NAME, self.name, f"{len(event.data)} bytes of gossip")
            self._keep(event, len(event.data))
        elif isinstance(event, events.MessageArrived):
            self._receive(event.stream, event.payload)

    def _record_end(self, event: str, *, host: str, reason: str, **fields: str) -> None:
        self._exchange.record(NODE_NAME, self.name, f"the {host} connection ended, and {self.name} reports: {reason}")

    def _receive(self, stream: StreamName, payload: bytes) -> None:
        try:
            if stream == "open":
                message = decode_open_message(payload)
            else:
                message = decode_message(payload, StreamKind(stream))
        except DecodeError as error:
            self._exchange.record(NODE_NAME, self.name, payload)
            self._exchange.violation = f"the node sent an invalid message (messages#peer-messages.1): {error}"
            return
        if self.records_received:
            self._exchange.record(NODE_NAME, self.name, message)
        if isinstance(message, Vote | CommitmentVote | Batch):
            signed = (message.header if isinstance(message, Batch) else message).compute_signing_bytes(
                self._genesis.hash
            )
            if not verify_ed25519(self._genesis.validators[NODE].public_key, signed, message.signature):
                self._exchange.violation = f"the node's signature is invalid (G2): {describe(message)}"
        if stream == "votes" and self.greeting is None:
            self.greeting = message
        self._keep(message, len(payload))
        if (response := self.answer(message)) is not None:
            self.send(response, stream)

    def _keep(self, message: object, size: int) -> None:
        self._received.append((message, size))
        self._received_bytes += size
        while len(self._received) > MAX_RECEIVED_MESSAGES or self._received_bytes > MAX_RECEIVED_BYTES:
            self._received_bytes -= self._received.popleft()[1]

    def send(self, message: PeerMessage, stream: StreamName | None = None) -> None:
        """Send a message, by default on its proper stream."""
        self._exchange.record(self.name, NODE_NAME, message)
        proper: StreamName = "open" if self._is_follower else get_stream(message).value
        self.network.send(NODE_NAME, stream or proper, encode_message(message))

    def send_bytes(self, stream: StreamName, payload: bytes) -> None:
        self._exchange.record(self.name, NODE_NAME, f"{describe(payload)} ({len(payload)} bytes on {stream})")
        self.network.send(NODE_NAME, stream, payload)

    async def publish(self, data: bytes, topic: TopicName) -> None:
        self._exchange.record(self.name, NODE_NAME, f"{len(data)} bytes of gossip")
        await self.network.publish(data, topic)

    def find[T](self, kind: type[T], condition: Callable[[T], bool] = lambda _: True) -> T | None:
        """Return the oldest matching message from the node, or None if none has arrived."""
        return next(
            (message for message, _ in self._received if isinstance(message, kind) and condition(message)), None
        )

    async def wait_for[T](
        self,
        subject: str,
        get: Callable[[], T | None],
        min_seconds: float = 0,
        before_poll: Callable[[], Awaitable[None]] | None = None,
    ) -> T:
        """Return the first true result of `get`. Raise `CaseFailed` at the time limit or on a violation."""
        deadline = trio.current_time() + (seconds := max(self._seconds, min_seconds))
        while not self._exchange.violation:
            if before_poll is not None:
                await before_poll()
            if result := get():
                return result
            if trio.current_time() > deadline:
                raise CaseFailed(f"{self.name} waited {seconds:g} s in vain for {subject}")
            await trio.sleep(POLL_SECONDS)
        raise CaseFailed(self._exchange.violation)

    async def expect[T](self, subject: str, kind: type[T], condition: Callable[[T], bool] = lambda _: True) -> T:
        """Wait for a matching message, which may have arrived already."""
        return await self.wait_for(subject, lambda: self.find(kind, condition))

    async def expect_disconnection(self) -> None:
        await self.wait_for("the node to close the connection", lambda: self.disconnections)
