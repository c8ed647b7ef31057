"""What a server has yet to send stays within one budget, which no address can take from the others."""

import json
import select
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass

import psutil
import pytest
import trio
from prometheus_client import CollectorRegistry
from trio.testing import wait_all_tasks_blocked

from sequencer.api.errors import ErrorCode
from sequencer.api.waiting import MAX_WAIT_MS
from sequencer.node.http.config import RpcConfig
from sequencer.node.http.connections import KERNEL_UNREAD_BYTES
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.server import serve_rpc
from tests.integration.rpc.conftest import RunningServer
from tests.support.rpc_backend import InMemoryBackend
from tests.support.waiting import wait_until

BUDGET_BYTES = 2_000_000
ATTACKER = "192.0.2.1"
USER = "192.0.2.2"
LARGE_CALL = {"jsonrpc": "2.0", "id": "x" * 900_000, "method": "seq_status"}
"""Its response repeats the id, so the budget has room for two."""
DISCOVER = {"jsonrpc": "2.0", "id": 1, "method": "rpc.discover"}
WAITING_CALL = {
    "jsonrpc": "2.0",
    "id": 2,
    "method": "seq_getTransactionReceipt",
    "params": {"id": "0x" + "11" * 32, "wait_ms": MAX_WAIT_MS},
}


@dataclass(frozen=True)
class Server:
    """A server that takes each client's address from `X-Forwarded-For`."""

    running: RunningServer
    registry: CollectorRegistry
    connections: AsyncExitStack

    def get_metric(self, name: str) -> float:
        value = self.registry.get_sample_value(f"sequencer_rpc_{name}")
        assert value is not None
        return value

    async def send_without_reading(self, address: str, message: object) -> trio.SocketStream:
        """Send a request on a new connection with a small receive buffer, and leave the response unread."""
        stream = await self.connections.enter_async_context(trio.SocketStream(trio.socket.socket()))
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16_384)
        await stream.socket.connect(("127.0.0.1", self.running.port))
        body = json.dumps(message, separators=(",", ":"))
        head = f"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nX-Forwarded-For: {address}"
        await stream.send_all(f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        return stream

    async def fill_budget(self) -> list[trio.SocketStream]:
        """Leave two large responses unread as the attacker, and return their connections."""
        first = await self.send_without_reading(ATTACKER, LARGE_CALL)
        await wait_until(lambda: self.get_metric("unsent_bytes") > 900_000)
        second = await self.send_without_reading(ATTACKER, LARGE_CALL)
        await wait_until(lambda: self.get_metric("unsent_bytes") > 1_800_000)
        return [first, second]


@pytest.fixture
async def server(nursery: trio.Nursery) -> AsyncIterator[Server]:
    limits = RpcLimits(response_budget_bytes=BUDGET_BYTES, max_request_seconds=120, max_write_seconds=120)
    config = RpcConfig(limits=limits, trusted_proxies=("127.0.0.1",))
    registry = CollectorRegistry()
    node = InMemoryBackend()
    port = await nursery.start(lambda task_status: serve_rpc(node, config, registry=registry, task_status=task_status))
    async with AsyncExitStack() as connections:
        yield Server(RunningServer(node, port), registry, connections)


async def test_unread_response_stays_in_the_budget_and_not_in_the_kernel_until_its_client_leaves(
    server: Server,
) -> None:
    streams = await server.fill_budget()
    await wait_all_tasks_blocked()
    assert 1_800_000 < server.get_metric("unsent_bytes") <= BUDGET_BYTES
    for stream in streams:
        await stream.aclose()
    await wait_until(lambda: server.get_metric("unsent_bytes") == 0)


async def test_other_address_gets_its_response_at_the_cost_of_the_newest_unread_one(server: Server) -> None:
    await server.fill_budget()
    response = await server.running.post(json.dumps(LARGE_CALL).encode(), **{"x-forwarded-for": USER})
    assert "result" in response.json()
    await wait_until(lambda: server.get_metric("connections") == 1)
    assert 900_000 < server.get_metric("unsent_bytes") < 1_000_000


async def test_call_whose_response_does_not_fit_gets_an_error_that_does_not_deny_its_effect(server: Server) -> None:
    await server.fill_budget()
    response = await server.running.post(json.dumps([DISCOVER] * 10).encode(), **{"x-forwarded-for": ATTACKER})
    error = response.json()[-1]["error"]
    assert error["code"] == ErrorCode.UNAVAILABLE
    assert "the call has run" in error["message"]
    assert "rpc.limits.response_budget_bytes" in error["message"]
    assert "data" not in error


async def test_connection_is_closed_if_not_even_the_error_fits(server: Server) -> None:
    await server.fill_budget()
    third = await server.send_without_reading(ATTACKER, LARGE_CALL)
    assert await third.receive_some() == b""
    assert server.get_metric("unsent_bytes") <= BUDGET_BYTES
    assert server.get_metric("connections_broken_total") == 0


async def test_finished_calls_of_a_batch_count_while_a_later_one_waits(server: Server) -> None:
    stream = await server.send_without_reading(ATTACKER, [LARGE_CALL, WAITING_CALL])
    await wait_until(lambda: server.get_metric("unsent_bytes") > 900_000)
    await wait_all_tasks_blocked()
    readable, _, _ = select.select([stream.socket], [], [], 0)
    assert not readable


async def test_short_body_with_many_values_counts_as_its_parsed_size(server: Server) -> None:
    """Each body has 15 kB, but takes about 400 kB once it is parsed, and stays in memory during the wait."""
    batch = [WAITING_CALL, {"jsonrpc": "2.0", "id": 3, "method": "seq_status", "params": [{}] * 5_000}]
    for _ in range(40):
        await server.send_without_reading(ATTACKER, batch)
    await wait_until(lambda: server.registry.get_sample_value("sequencer_rpc_rejected_total", {"status": "503"}))
    assert "result" in await server.running.call("seq_status")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows a fixed size by doubling it")
async def test_kernel_buffer_for_input_has_a_fixed_size(server: Server) -> None:
    stream = await server.send_without_reading(ATTACKER, DISCOVER)
    await stream.receive_some()
    [accepted] = [
        connection
        for connection in psutil.Process().net_connections("tcp")
        if connection.raddr == stream.socket.getsockname()
    ]
    with socket.fromfd(accepted.fd, socket.AF_INET, socket.SOCK_STREAM) as duplicate:
        assert duplicate.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) == 2 * KERNEL_UNREAD_BYTES
