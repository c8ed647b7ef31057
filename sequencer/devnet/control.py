"""The supervisor's HTTP server, which takes fault commands at `POST /control` and serves the dashboard.

It listens only on loopback and outlives the nodes. Every route refuses requests from other origins, and every POST must
be JSON, so that a web page cannot kill the nodes of a developer who visits it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

import trio
from prometheus_client import CollectorRegistry
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route, Router
from starlette.types import Receive, Scope, Send

from p2p.sockets import open_listeners, serve_listeners
from sequencer.devnet.process import LISTEN_TIMEOUT_SECONDS
from sequencer.rpc.config import RpcConfig
from sequencer.rpc.connections import ConnectionManager
from sequencer.rpc.guard import HttpError, RequestGuard, check_json_content
from sequencer.rpc.jsonrpc import Invoke, JsonRpc
from sequencer.rpc.limits import RpcLimits
from sequencer.rpc.metrics import RpcMetrics

MAX_BODY_BYTES = 64 << 10
MAX_CONNECTIONS = 64
CONFIG = RpcConfig(limits=RpcLimits(max_connections=MAX_CONNECTIONS, max_request_seconds=2 * LISTEN_TIMEOUT_SECONDS))
"""A free loopback port, and enough time for a request to restart a node."""


class ControlServer:
    """Serves JSON-RPC at each path of `endpoints`, and any further Starlette `routes`."""

    def __init__(self, endpoints: Mapping[str, Invoke], routes: Sequence[BaseRoute] = ()) -> None:
        posts = [Route(path, partial(self._handle_rpc, invoke), methods=["POST"]) for path, invoke in endpoints.items()]
        self._router = Router([*posts, *routes])
        self._guard = RequestGuard(CONFIG)
        self._metrics = RpcMetrics(CollectorRegistry())

    async def start(self, nursery: trio.Nursery) -> str:
        """Serve until `nursery` is cancelled. Return the base URL, which has no path."""
        listeners = await open_listeners(CONFIG.listen, MAX_CONNECTIONS)
        connections = ConnectionManager(self._serve, self._guard, CONFIG.limits, self._metrics)
        nursery.start_soon(serve_listeners, connections.handle, listeners, self._metrics.accept_failures.inc)
        return f"http://{CONFIG.listen.host}:{listeners[0].socket.getsockname()[1]}"

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        try:
            self._guard.check(request)
        except HttpError as error:
            if error.http_status == 403:  # The guard suggests a node setting, which does not apply here.
                raise HttpError(403, "Origin, Host: the control server accepts only same-origin requests") from None
            raise
        if request.method == "POST":
            check_json_content(request)
        await self._router(scope, receive, send)

    async def _handle_rpc(self, invoke: Invoke, request: Request) -> Response:
        body = b""
        with trio.fail_after(CONFIG.limits.max_idle_seconds):
            async for chunk in request.stream():
                body += chunk
                if len(body) > MAX_BODY_BYTES:
                    raise HttpError(413, f"body: must have at most {MAX_BODY_BYTES} bytes")
        reply = await JsonRpc(CONFIG.limits, self._metrics).respond(body, invoke)
        return Response(status_code=204) if reply is None else Response(reply, media_type="application/json")
