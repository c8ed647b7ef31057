"""Lose the answers of a node's RPC server, and report the outcomes that the others bring to the application."""

import random
from collections.abc import Callable

import trio
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from sequencer.node.http.connections import HttpConnection
from sequencer.testing.devnet.outcomes import LOST_ANSWER, find_outcomes
from sequencer.testing.devnet.tool_calls import TOOL_HEADERS

MAX_REQUEST_PREFIX_BYTES = 64 << 10
"""The part of a request in which the names of its methods are looked for."""
LOOK_SECONDS = 0.01


class AnswerFilter:
    """Stands between a node's connections and its RPC application. `wrap` is the node's hook `wrap_rpc`."""

    def __init__(
        self, get_loss: Callable[[], float], on_outcome: Callable[[str], None], generator: random.Random
    ) -> None:
        """`get_loss` returns the current fraction of `rpc_loss`. `on_outcome` gets each kind of outcome once."""
        self._get_loss = get_loss
        self._on_outcome = on_outcome
        self._generator = generator
        self._reported: set[str] = set()

    def wrap(self, application: ASGIApp) -> ASGIApp:
        """Return an application that runs every call, but may close its connection in place of the answer."""

        async def serve(scope: Scope, receive: Receive, send: Send) -> None:
            is_websocket = any(name == b"sec-websocket-key" for name, _ in scope["headers"])
            if any(header in TOOL_HEADERS for header in scope["headers"]):
                await application(scope, receive, send)
            elif is_websocket:
                await self._serve_websocket(application, scope, receive, send)
            elif scope["method"] == "POST":
                await self._serve_call(application, scope, receive, send)
            else:
                await application(scope, receive, send)

        return serve

    async def _serve_call(self, application: ASGIApp, scope: Scope, receive: Receive, send: Send) -> None:
        request = bytearray()

        async def receive_and_keep() -> Message:
            message = await receive()
            request.extend(message["body"][: MAX_REQUEST_PREFIX_BYTES - len(request)])
            return message

        async def send_or_lose(message: Message) -> None:
            if message["type"] == "http.response.start":
                self._draw_loss(scope["connection"])
            else:
                outcomes = set(find_outcomes(bytes(request), message["body"])) - self._reported
                if outcomes and await _is_waiting(scope["connection"]):
                    for outcome in sorted(outcomes):
                        self._report(outcome)
            await send(message)

        await application(scope, receive_and_keep, send_or_lose)

    async def _serve_websocket(self, application: ASGIApp, scope: Scope, receive: Receive, send: Send) -> None:
        """Lose any message but the handshake. A WebSocket writes to its connection, and not through `send`."""
        connection: HttpConnection = scope["connection"]
        send_all = connection.send_all

        async def send_or_lose(data: bytes) -> None:
            if not data.startswith(b"HTTP/"):
                self._draw_loss(connection)
            await send_all(data)

        vars(connection)["send_all"] = send_or_lose
        try:
            await application(scope, receive, send)
        finally:
            del vars(connection)["send_all"]

    def _draw_loss(self, connection: HttpConnection) -> None:
        """With the probability of the fault, close the connection and raise `BrokenResourceError`."""
        if (loss := self._get_loss()) and self._generator.random() < loss:
            self._report(LOST_ANSWER)
            connection.abort()
            raise trio.BrokenResourceError("rpc_loss")

    def _report(self, outcome: str) -> None:
        if outcome not in self._reported:
            self._reported.add(outcome)
            self._on_outcome(outcome)


async def _is_waiting(connection: HttpConnection) -> bool:
    """Return whether a client still awaits its answer. After a pause, a node also answers those who have left."""
    with trio.move_on_after(LOOK_SECONDS):
        await connection.receive_some(0)  # This takes no data, and returns once the client has closed the connection.
        return False
    return True
