"""The attacks of the `floods` benchmark. Each runs until it is cancelled, and counts what it has achieved."""

from __future__ import annotations

import itertools
import os
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property

import httpx
import trio

from p2p.connection import Connection
from p2p.errors import ConnectionLost
from p2p.host import ConnectionHandler, Host
from p2p.libp2p_network import Libp2pNetwork
from p2p.network import (
    EventHandler,
    GossipArrived,
    LocalHost,
    MessageArrived,
    NetworkConfig,
    NetworkEvent,
    RemoteHost,
    RemotePeer,
    ValidationResult,
)
from p2p.protocols import LIMITS
from sequencer.api import methods
from sequencer.api.encoding import to_json
from sequencer.api.transactions import RawTransaction
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import encode
from sequencer.protocol.host.peer_messages import (
    MAX_SYNC_BLOCKS,
    SyncRequest,
    SyncResponse,
    decode_open_message,
    encode_message,
)
from sequencer.protocol.items.bundle import MAX_REFERENCES_PER_LEG, Operation, OutputReference
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ResponseError

ROLLUP = "gamma"
SENDERS = 3
INTERVAL_SECONDS = 0.25
IDENTITY_SECONDS = 2
"""A gossip sender changes its identity this often, which evades bans."""
SQUATTERS = 66


class _Discard(EventHandler):
    def on_event(self, event: NetworkEvent) -> None:
        pass

    async def on_gossip(self, event: GossipArrived) -> ValidationResult:
        return ValidationResult.IGNORE


class _Follower(_Discard):
    """Notes the newest height that a response has named."""

    height = 1

    def on_event(self, event: NetworkEvent) -> None:
        if isinstance(event, MessageArrived):
            message = decode_open_message(event.payload)
            if isinstance(message, SyncResponse):
                self.height = max(self.height, message.newest)


@dataclass
class Attacker:
    """The addresses of a network, and one funded account that has sent nothing yet."""

    genesis: Genesis
    validators: tuple[RemotePeer, ...]
    url: str
    account: Account
    outcomes: Counter[str] = field(default_factory=Counter)

    def _sign(
        self, payer: Account, legs: Sequence[Sequence[Operation]], nonce_key: int = 0, sequence: int = 0
    ) -> bytes:
        builder = BundleBuilder(self.genesis)
        for operations in legs:
            builder.add_leg(ROLLUP, payer, operations)
        bundle = builder.build(payer, sequence, 0, nonce_key=nonce_key, valid_until=2**60)
        return sign_bundle(bundle, [payer]).item_bytes

    def _sign_heavy(self, payer: Account, nonce_key: int = 0, sequence: int = 0) -> bytes:
        """Sign a bundle with as many operations, arguments and references as are valid, so that it decodes slowly."""
        plain = [Operation("a", ("abcd",) * 8)] * 64
        references = [Operation("a", (OutputReference(0, "abcd"),) * 8)] * (MAX_REFERENCES_PER_LEG // 8)
        return self._sign(payer, [plain, *[(references + plain)[:64]] * (MAX_LEGS - 1)], nonce_key, sequence)

    @cached_property
    def unfunded(self) -> bytes:
        return self._sign_heavy(Account(os.urandom(32)))

    @cached_property
    def _funded(self) -> bytes:
        return self._sign_heavy(self.account)

    def forge(self) -> bytes:
        """Return new bytes that pass every check but the last, which is the signature of a funded payer."""
        return self._funded[:-32] + os.urandom(31) + b"\0"

    def _make_config(self) -> NetworkConfig:
        host = LocalHost(os.urandom(32), "/ip4/127.0.0.1/tcp/0")
        return NetworkConfig("attacker", self.genesis.hash, host, None, None, self.validators)

    async def gossip(self, make_item: Callable[[], bytes]) -> None:
        while True:
            network = Libp2pNetwork(replace(self._make_config(), min_backoff_seconds=5, max_backoff_seconds=10))
            async with trio.open_nursery() as nursery:
                await nursery.start(network.run, _Discard())
                for _ in range(int(IDENTITY_SECONDS / INTERVAL_SECONDS)):
                    await trio.sleep(INTERVAL_SECONDS)
                    if network.get_statistics().gossip_peers:
                        await network.publish(encode((os.urandom(8), make_item())))
                        self.outcomes["published"] += 1
                nursery.cancel_scope.cancel()

    async def submit(self, make_item: Callable[[int], bytes], interval: float = INTERVAL_SECONDS) -> None:
        async with Client(self.url, self.genesis) as client:
            for number in itertools.count():
                params = methods.SendManyParams([RawTransaction(make_item(number))])
                try:
                    [result] = (await client.request(methods.SEND_TRANSACTIONS, params)).results
                    self.outcomes[str(result.reason or result.status)] += 1
                except ResponseError:
                    self.outcomes["refused"] += 1
                await trio.sleep(interval)

    async def call(self, method: str, parameters: Mapping[str, object]) -> None:
        """Repeat an RPC call without a pause, from a loopback address of its own (which macOS lacks by default)."""
        transport = httpx.AsyncHTTPTransport(verify=False, local_address="127.0.0.2")
        request = to_json({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters})
        async with httpx.AsyncClient(transport=transport, timeout=None) as http:
            while True:
                self.outcomes["sent"] += 1
                with suppress(httpx.TransportError):
                    self.outcomes[f"HTTP {(await http.post(self.url, json=request)).status_code}"] += 1

    def sign_parked(self, number: int) -> bytes:
        """Sign a bundle that waits for sequence number 0, which never comes."""
        return self._sign_heavy(self.account, number % 16, 1 + number // 16)

    def sign_writes(self, number: int) -> bytes:
        writes = [operation("set", f"kv/{number}/{key}", os.urandom(1024)) for key in range(62)]
        return self._sign(self.account, [writes], sequence=number)

    async def connect(self, serve: ConnectionHandler) -> None:
        """Connect one identity to every validator, and reconnect after each eviction."""

        async def dial(remote: RemoteHost) -> None:
            while True:
                await host.dial(remote, serve)
                await trio.sleep(10)

        host = Host(self._make_config(), "open", Counter())
        await host.bind()
        async with trio.open_nursery() as nursery:
            await nursery.start(host.run, serve)
            for validator in self.validators:
                nursery.start_soon(dial, validator.open)

    async def idle(self, connection: Connection) -> bool:
        self.outcomes["connected"] += 1
        await connection.wait_closed()
        return True

    async def request_blocks(self) -> None:
        """Request the newest known block from every validator, twice as often as they allow."""
        follower = _Follower()
        network = Libp2pNetwork(replace(self._make_config(), is_gossip_enabled=False))
        async with trio.open_nursery() as nursery:
            await nursery.start(network.run, follower)
            while True:
                request = encode_message(SyncRequest(follower.height, MAX_SYNC_BLOCKS))
                with network.coalesce():
                    for validator in self.validators:
                        for _ in range(LIMITS["open"].messages_per_second // 5):
                            self.outcomes["requests"] += network.send(validator.name, "open", request)
                await trio.sleep(0.1)

    async def send_empty_packets(self, connection: Connection) -> bool:
        with suppress(ConnectionLost):
            stream = await connection.open_stream("/meshsub/1.1.0")
            while True:
                await stream.write(bytes(50_000))
                self.outcomes["packets"] += 50_000
        return True


FLOODS: dict[str, tuple[int, Callable[[Attacker], Awaitable[None]]]] = {
    "unfunded_gossip": (SENDERS, lambda attacker: attacker.gossip(lambda: attacker.unfunded)),
    "forged_gossip": (SENDERS, lambda attacker: attacker.gossip(attacker.forge)),
    "empty_packets": (12, lambda attacker: attacker.connect(attacker.send_empty_packets)),
    "block_requests": (12, Attacker.request_blocks),
    "unfunded_rpc": (SENDERS, lambda attacker: attacker.submit(lambda _: attacker.unfunded)),
    "forged_rpc": (SENDERS, lambda attacker: attacker.submit(lambda _: attacker.forge())),
    "unpaced_rpc": (16, lambda attacker: attacker.call("seq_sendBundle", {"transaction": {"item": attacker.forge()}})),
    "simulations": (
        16,
        lambda attacker: attacker.call("seq_simulateBundle", {"transaction": {"item": attacker.forge()}}),
    ),
    "block_reads": (16, lambda attacker: attacker.call("seq_getBlocks", {"from": 1})),
    "mempool_pinning": (1, lambda attacker: attacker.submit(attacker.sign_parked, 0.02)),
    "state_writes": (1, lambda attacker: attacker.submit(attacker.sign_writes, 0.05)),
    "squatting": (SQUATTERS, lambda attacker: attacker.connect(attacker.idle)),
}
"""For each flood, the number of concurrent senders and what each of them does."""
