"""Calls and subscriptions on the WebSocket of an Ethereum endpoint."""

import json
from typing import Any
from urllib.parse import urlsplit

import pytest
import trio
from wsproto import ConnectionType, WSConnection, events

from sequencer.api.encoding import encode_json
from sequencer.api.websocket import WebSocket
from tests.integration.eth.conftest import LOGGER, EthNode
from tests.support.core.evm import sign
from tests.support.waiting import pass_virtual_time

EMIT_100_LOGS_OF_4_KB = bytes.fromhex("60645b610fa05fa06001900380600257")


class Subscriber:
    """A client that sets notifications aside while it waits for a response."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.socket = WebSocket(stream, WSConnection(ConnectionType.CLIENT), 1 << 20)
        self.notifications: dict[str, list[Any]] = {}

    async def receive(self) -> Any:
        event = await self.socket.receive_event()
        assert isinstance(event, events.TextMessage)
        message = json.loads(event.data)
        if "method" in message:
            self.notifications[message["params"]["subscription"]].append(message["params"]["result"])
        return message

    async def call(self, method: str, *params: object) -> Any:
        await self.socket.send(encode_json({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}))
        while "id" not in (response := await self.receive()):
            pass
        if method == "eth_subscribe" and "result" in response:
            self.notifications[response["result"]] = []
        return response.get("result", response.get("error"))


async def test_subscriptions_report_each_event_once_and_in_order(node: EthNode) -> None:
    logger = await node.deploy(LOGGER)
    async with await trio.open_tcp_stream("127.0.0.1", urlsplit(node.url).port or 0) as stream:
        client = Subscriber(stream)
        await client.socket.send_event(events.Request("localhost", "/evm/evm-a"))
        assert isinstance(await client.socket.receive_event(), events.AcceptConnection)
        assert await client.call("eth_chainId") == hex(901)
        assert (await client.call("eth_subscribe", "syncing"))["code"] == -32602
        heads, pending = [await client.call("eth_subscribe", kind) for kind in ("newHeads", "newPendingTransactions")]
        logs, cancelled = [await client.call("eth_subscribe", "logs", {"address": logger}) for _ in range(2)]
        assert [await client.call("eth_unsubscribe", cancelled) for _ in range(2)] == [True, False]

        receipts = [await node.transact(node.wallet.make(to=logger, data=bytes([word]))) for word in (1, 2)]

        seen = client.notifications
        while min(len(seen[logs]), len(seen[pending])) < 2 or receipts[1]["blockHash"] not in str(seen[heads]):
            await client.receive()
    assert (seen[logs], seen[cancelled]) == ([receipt["logs"][0] for receipt in receipts], [])
    assert seen[pending] == [receipt["transactionHash"] for receipt in receipts]
    assert [head["parentHash"] for head in seen[heads][1:]] == [head["hash"] for head in seen[heads][:-1]]
    assert (await node.fail("eth_subscribe", "newHeads"))[0] == -32601


@pytest.mark.parametrize(("is_batch", "limit"), [(False, 2), (True, 1)])
async def test_held_calls_let_later_ones_pass_and_are_bounded(
    node: EthNode, monkeypatch: pytest.MonkeyPatch, is_batch: bool, limit: int
) -> None:
    monkeypatch.setattr("sequencer.node.rpc.eth.websocket.MAX_HELD_MESSAGES", 2)
    first = sign(node.wallet.make())
    second = sign(node.wallet.make())
    async with await trio.open_tcp_stream("127.0.0.1", urlsplit(node.url).port or 0) as stream:
        client = Subscriber(stream)
        await client.socket.send_event(events.Request("localhost", "/evm/evm-a"))
        await client.socket.receive_event()
        await client.call("eth_sendRawTransaction", second.raw)

        async def receive_status() -> tuple[int, str]:
            message = await client.receive()
            response = message[0] if is_batch else message
            return response["id"], response["result"]["status"]

        for number in range(limit + 1):
            call = {"jsonrpc": "2.0", "id": number, "method": "seq_getRawBundle", "params": [second.hash, None, 5_000]}
            await client.socket.send(encode_json([call] if is_batch else call))
        assert await receive_status() == (limit, "pending")
        assert await client.call("eth_chainId") == hex(901)
        await node.call("eth_sendRawTransaction", first.raw)
        statuses = dict([await receive_status() for _ in range(limit)])
        assert statuses == dict.fromkeys(range(limit), "committed")


async def read_unsent_bytes(node: EthNode) -> float:
    metrics = (await node.http.get(f"{node.url}/metrics")).text
    [line] = [line for line in metrics.splitlines() if line.startswith("sequencer_rpc_unsent_bytes")]
    return float(line.split()[1])


async def test_responses_that_wait_behind_an_unread_one_count_against_the_budget(node: EthNode) -> None:
    waiting = {"jsonrpc": "2.0", "id": "x" * 100_000, "method": "seq_getRawBundle"}
    sign(node.wallet.make())  # Without this nonce, the next transaction stays pending.
    pending = sign(node.wallet.make())
    async with await trio.open_tcp_stream("127.0.0.1", urlsplit(node.url).port or 0) as stream:
        client = Subscriber(stream)
        await client.socket.send_event(events.Request("localhost", "/evm/evm-a"))
        await client.socket.receive_event()
        await client.call("eth_sendRawTransaction", pending.raw)
        for _ in range(9):
            await client.socket.send(encode_json(waiting | {"params": [pending.hash, None, 1_000]}))
        await pass_virtual_time(2)
        assert await read_unsent_bytes(node) > 700_000  # The connection's buffers hold the other two.
    await pass_virtual_time(1)
    assert await read_unsent_bytes(node) == 0


async def test_logs_for_a_slow_subscriber_count_against_the_budget_and_all_arrive(node: EthNode) -> None:
    emitter = await node.deploy(EMIT_100_LOGS_OF_4_KB)
    async with await trio.open_tcp_stream("127.0.0.1", urlsplit(node.url).port or 0) as stream:
        client = Subscriber(stream)
        await client.socket.send_event(events.Request("localhost", "/evm/evm-a"))
        await client.socket.receive_event()
        subscription = await client.call("eth_subscribe", "logs", {"address": emitter})
        await node.transact(node.wallet.make(to=emitter, gas=4_000_000))
        await pass_virtual_time(2)
        assert await read_unsent_bytes(node) > 800_000
        received = b""
        while received.count(subscription.encode()) < 100:
            received += await stream.receive_some()
        assert await read_unsent_bytes(node) == 0
