"""A peer of another implementation returns to the public port sooner than this node's own dialer would."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

import pytest
import trio
from libp2p.pubsub.pb import rpc_pb2

from p2p.addresses import compute_peer_id
from p2p.connection import PeerConnection
from p2p.errors import ConnectionLost
from p2p.host import Host
from p2p.yamux import Stream
from tests.integration.p2p.test_hostile import MESHSUB, TOPIC, encode_packet
from tests.support.p2p_cluster import (
    TIMEOUT_SECONDS,
    FreezableProxy,
    RunningNetwork,
    get_peer,
    run_cluster,
    run_raw_host,
)
from tests.support.waiting import sleep_between_polls, wait_until

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

SEED = bytes([77]) * 32
NEGOTIATION = b"\x13/multistream/1.0.0\n\x0f/meshsub/1.1.0\n"
SUBSCRIPTION = encode_packet(subscriptions=[rpc_pb2.RPC.SubOpts(subscribe=True, topicid=TOPIC)])


class Subscriber:
    """A peer that subscribes to the gossip of transactions without waiting for the negotiation."""

    def __init__(self, host: Host, nursery: trio.Nursery) -> None:
        self._host = host
        self._nursery = nursery
        self._received = bytearray()
        host.set_handler(MESHSUB, self._read)

    async def _read(self, connection: PeerConnection, stream: Stream) -> None:
        with suppress(ConnectionLost):
            while True:
                self._received += await stream.read(65_536)

    async def connect(self, address: str) -> PeerConnection:
        async def dial(task_status: TaskStatus[PeerConnection]) -> None:
            async def serve(connection: PeerConnection) -> bool:
                await connection.muxer.open_stream().write(NEGOTIATION + SUBSCRIPTION)
                task_status.started(connection)
                await connection.muxer.closed.wait()
                return True

            await self._host.dial(get_peer(0, "open", address), serve)

        connection: PeerConnection = await self._nursery.start(dial)
        return connection

    async def expect_gossip(self, node: RunningNetwork, connection: PeerConnection, prefix: bytes) -> None:
        """Let `node` publish new messages until one arrives, and fail if the connection ends first."""
        with trio.fail_after(TIMEOUT_SECONDS):
            count = 0
            while prefix not in self._received:
                assert not connection.is_closed, connection.muxer.explanation
                count += 1
                await node.network.publish(prefix + b" %d" % count)
                await sleep_between_polls()


@asynccontextmanager
async def run_subscriber() -> AsyncIterator[Subscriber]:
    async with run_raw_host(SEED, "open") as host, trio.open_nursery() as nursery:
        yield Subscriber(host, nursery)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("allowed_peer_ids", [[], [compute_peer_id(SEED)]], ids=["untrusted", "allowed"])
@pytest.mark.parametrize("is_close_late", [False, True], ids=["after the close", "overtaking the close"])
async def test_peer_that_reconnects_at_once_keeps_its_connection_and_gets_gossip(
    nursery: trio.Nursery, is_close_late: bool, allowed_peer_ids: list[str]
) -> None:
    async with (
        run_cluster(1, allowed_peer_ids=frozenset(allowed_peer_ids)) as (node,),
        run_subscriber() as first,
        run_subscriber() as second,
    ):
        address = node.network.get_listen_addresses()["open"]
        proxy = FreezableProxy(address)
        await nursery.start(proxy.run)
        old = await first.connect(proxy.address)
        await first.expect_gossip(node, old, b"before")

        if is_close_late:
            proxy.freeze()  # The node's ping gets no answer, so the new connection waits until the old one has ended.
        else:
            old.abort("the peer restarts")
        new = await second.connect(address)
        old.abort("the peer restarts")
        proxy.thaw()
        await second.expect_gossip(node, new, b"after")

        # libp2p reports the end of the old connection once more before the host forgets it.
        await wait_until(lambda: len(node.network._hosts["open"].libp2p._connections) == 1)
        await second.expect_gossip(node, new, b"later")
