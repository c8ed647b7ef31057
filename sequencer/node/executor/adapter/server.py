"""Serve an adapter's methods over HTTP, for `sequencer node adapter anvil`."""

from __future__ import annotations

from collections.abc import Callable

import trio
from prometheus_client import CollectorRegistry
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from p2p.addresses import HostPort
from p2p.sockets import open_listeners, serve_listeners
from sequencer.api.encoding import read_hex
from sequencer.api.errors import ErrorCode, RevertError, RpcError
from sequencer.node.executor.adapter.anvil import AnvilAdapter
from sequencer.node.http.config import RpcConfig
from sequencer.node.http.connections import ConnectionManager
from sequencer.node.http.guard import HttpError, RequestGuard, check_json_content
from sequencer.node.http.jsonrpc import JsonRpc, Params
from sequencer.node.http.limits import RpcLimits
from sequencer.node.http.metrics import RpcMetrics
from sequencer.node.rpc.server import LISTEN_BACKLOG
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.transport import RpcCaller

# The only client is the executor, and its largest request holds the genesis.
_LIMITS = RpcLimits(cpu_share=1, max_connections=32, max_body_bytes=64 << 20, body_budget_bytes=64 << 20)


def convert_error(error: ResponseError) -> RpcError:
    """Return the error with which a server passes on a client's. A revert keeps its data, which wallets decode."""
    if error.code == ErrorCode.EXECUTION_REVERTED:
        return RevertError(error.message, read_hex(error.data.get("data", "0x"), "error.data"))
    return RpcError(next((code for code in ErrorCode if code == error.code), ErrorCode.SERVER_ERROR), error.message)


class _Application:
    def __init__(self, adapter: RpcCaller, guard: RequestGuard, metrics: RpcMetrics) -> None:
        self._adapter = adapter
        self._guard = guard
        self._jsonrpc = JsonRpc(_LIMITS, metrics)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request, body = Request(scope, receive), bytearray()
        self._guard.check(request)
        check_json_content(request)
        while (message := await receive())["more_body"]:
            body += message["body"]
            if len(body) > _LIMITS.max_body_bytes:
                raise HttpError(413, f"the body exceeds {_LIMITS.max_body_bytes} bytes")
        text = await self._jsonrpc.respond(bytes(body), self._invoke)
        await Response(text, 204 if text is None else 200, media_type="application/json")(scope, receive, send)

    async def _invoke(self, method: str, params: Params) -> object:
        try:
            return await self._adapter.call(method, params)
        except ResponseError as error:
            raise convert_error(error) from None
        except UnreachableError as error:
            raise RpcError(ErrorCode.UNAVAILABLE, str(error)) from None


async def serve_anvil_adapter(listen: HostPort, announce: Callable[[str], None]) -> None:
    """Serve until cancelled, and pass the URL to `announce`. Raise `ListenError` if the port cannot be bound."""
    metrics, guard = RpcMetrics(CollectorRegistry()), RequestGuard(RpcConfig(listen))
    listeners = await open_listeners(listen, LISTEN_BACKLOG)
    async with trio.open_nursery() as nursery:
        connections = ConnectionManager(_Application(AnvilAdapter(nursery), guard, metrics), guard, _LIMITS, metrics)
        announce(f"http://{HostPort(listen.host, int(listeners[0].socket.getsockname()[1]))}")
        await serve_listeners(connections.handle, listeners, metrics.accept_failures.inc)
