"""JSON-RPC on a WebSocket, which adds `eth_subscribe` and `eth_unsubscribe` to the methods of an endpoint.

Calls are answered in order. Notifications are read from the chain at the client's pace, so nothing queues up for a slow
reader.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import trio

from sequencer.api import ethereum as api
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.websocket import WebSocket
from sequencer.node.http.connections import HttpConnection
from sequencer.node.http.cpu_budget import as_subscription, cpu_checkpoint, run_metered
from sequencer.node.http.jsonrpc import JsonRpc, encode_result
from sequencer.node.http.limits import MESSAGE_UNITS, Throttle
from sequencer.node.rpc.backend import check_alarm
from sequencer.node.rpc.dispatch import RpcDispatcher
from sequencer.node.rpc.eth.endpoint import EthEndpoint
from sequencer.node.rpc.eth.filters import BlockCursor, EventCursor, Filter, LogCursor, PendingCursor, make_filter_id
from sequencer.node.rpc.eth.sources.interface import ChainSource
from sequencer.protocol.errors import DecodeError

MAX_SUBSCRIPTIONS = 128
"""The limit for one connection."""


class WebSocketSession:
    """One client's WebSocket and its subscriptions."""

    def __init__(
        self, endpoint: EthEndpoint, connection: HttpConnection, socket: WebSocket, throttle: Throttle
    ) -> None:
        self._endpoint = endpoint
        self._connection = connection
        self._socket = socket
        self._throttle = throttle
        self._subscriptions: dict[int, Filter] = {}
        self._announced: set[int] = set()
        """The subscriptions whose id the client has received. Only they may send notifications."""

    async def serve(self, jsonrpc: JsonRpc, charge: Callable[[int], None]) -> None:
        """Answer calls and send notifications until an exception, such as `DisconnectedError`, ends the session."""
        endpoint = self._endpoint
        handlers = endpoint.handlers | endpoint.bind(
            ("eth_subscribe", api.EthSubscribeParams, self._subscribe),
            ("eth_unsubscribe", api.FilterParams, self._unsubscribe),
        )
        invoke = partial(RpcDispatcher(endpoint.node, handlers, jsonrpc.limits, jsonrpc.metrics).invoke, charge)
        try:
            async with trio.open_nursery() as nursery:
                with as_subscription():
                    nursery.start_soon(run_metered, self._push)
                while True:
                    message = await self._socket.receive(is_text_allowed=True)
                    self._throttle.charge(MESSAGE_UNITS + len(message) // 1024)
                    await self._throttle.wait()
                    if (response := await jsonrpc.respond(message, invoke)) is not None:
                        await self._socket.send(response)
                    self._announced = set(self._subscriptions)
        finally:
            for subscription in self._subscriptions.values():
                endpoint.filters.pool.release(subscription)

    async def _subscribe(self, source: ChainSource, params: api.EthSubscribeParams) -> str:
        if len(self._subscriptions) >= MAX_SUBSCRIPTIONS:
            message = f"a connection may have {MAX_SUBSCRIPTIONS} subscriptions; unsubscribe or open another"
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "subscriptions"})
        cursor = await _make_cursor(source, params)
        subscription = Filter(cursor, self._connection.abort)
        subscription_id = make_filter_id()
        self._endpoint.filters.remove_idle()
        subscription.reserve(self._endpoint.filters.pool)
        self._subscriptions[subscription_id] = subscription
        return hex(subscription_id)

    async def _unsubscribe(self, source: ChainSource, params: api.FilterParams) -> bool:
        if (subscription := self._subscriptions.pop(params.id, None)) is not None:
            self._endpoint.filters.pool.release(subscription)
        return subscription is not None

    async def _push(self) -> None:
        update_count = 0
        while True:
            update_count = await self._endpoint.node.wait_for_update(update_count)
            check_alarm(self._endpoint.node)
            for subscription_id in self._announced:
                await cpu_checkpoint()
                if subscription := self._subscriptions.get(subscription_id):
                    for event in await subscription.cursor.poll():
                        await self._notify(subscription_id, event)

    async def _notify(self, subscription_id: int, event: object) -> None:
        await self._throttle.wait()
        if subscription_id in self._subscriptions:
            params = f'{{"subscription":"{subscription_id:#x}","result":{await encode_result(event)}}}'
            message = f'{{"jsonrpc":"2.0","method":"eth_subscription","params":{params}}}'
            self._throttle.charge(MESSAGE_UNITS + len(message) // 1024)
            await self._socket.send(message)


async def _make_cursor(source: ChainSource, params: api.EthSubscribeParams) -> EventCursor:
    match params.kind:
        case "newHeads":
            return BlockCursor(source, await source.get_head_number(), lambda header: header)
        case "logs":
            return LogCursor(source, await source.get_head_number(), params.filter or api.LogCriteria())
        case "newPendingTransactions":
            return await PendingCursor.open(source)
        case _:
            raise DecodeError("$.kind", "must be newHeads, logs or newPendingTransactions")
