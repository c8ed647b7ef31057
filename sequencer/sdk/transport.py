"""JSON-RPC calls and WebSockets to a single node. `Client` adds failover and proof verification to `Endpoint`."""

from __future__ import annotations

import json
import random
import ssl
from abc import abstractmethod
from collections.abc import Mapping
from contextlib import aclosing
from functools import cache
from typing import Any, TypeAlias, TypeVar

import httpx
import trio
from msgspec import Struct
from wsproto import ConnectionType, WSConnection, events

from sequencer.api.encoding import encode_json, from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.methods import Method, ParamsT, ResultT
from sequencer.api.stream import BlockMessage, ErrorMessage, SubmitRequest, SubmitResponse
from sequencer.api.websocket import DisconnectedError, WebSocket
from sequencer.codec import decode, encode
from sequencer.sdk.errors import RejectedError, ResponseError, UnreachableError

CONNECT_TIMEOUT_SECONDS = 2.0
RESPONSE_TIMEOUT_SECONDS = 12.0
"""Slightly longer than a node's own request deadline of 10 s."""
MAX_CONNECTIONS = 16
"""The size of the connection pool per endpoint."""
MAX_RESPONSE_BYTES = 64 << 20
"""The default limit on a response body. It is far above a node's page size, because a block is never split."""

Params: TypeAlias = Mapping[str, object] | Struct
_MessageT = TypeVar("_MessageT", BlockMessage, SubmitResponse)
_ERROR_PREFIX = encode(ErrorMessage(b""))[:2]
_NO_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
"""httpx needs a context even for plain HTTP. This one loads no certificates and so trusts no server."""


class Backoff:
    """Exponentially growing delays with jitter, so that clients do not retry in step."""

    MIN_SECONDS = 0.05
    MAX_SECONDS = 0.4
    MAX_HINT_MS = 1_000

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._seconds = self.MIN_SECONDS

    def next_delay(self, hint_ms: int = 0) -> float:
        """Return the seconds to wait. A node's hint takes precedence, because only the node knows its backlog."""
        if hint_ms > 0:
            return min(hint_ms, self.MAX_HINT_MS) / 1000
        seconds, self._seconds = self._seconds, min(2 * self._seconds, self.MAX_SECONDS)
        return random.uniform(seconds / 2, seconds)


@cache
def _get_tls_context() -> ssl.SSLContext:
    """Return a context that all endpoints share, because loading the root certificates is slow."""
    return httpx.create_ssl_context(trust_env=False)


class _Body(httpx.AsyncByteStream):
    """A single-chunk request body. The async generator that httpx uses causes a warning when a request is cancelled."""

    def __init__(self, data: bytes) -> None:
        self._chunks = iter((data,))

    def __aiter__(self) -> _Body:
        return self

    async def __anext__(self) -> bytes:
        try:
            return next(self._chunks)
        except StopIteration:
            raise StopAsyncIteration from None


class RpcCaller(trio.abc.AsyncResource):
    """Base class of `Endpoint` and `Client`. Use either with `async with`, which closes its connections."""

    @abstractmethod
    async def call(self, method: str, parameters: Params) -> Any:
        """Call a method by name and return its result as plain JSON values.

        Raises:
            ResponseError: The node returned a JSON-RPC error.
            UnreachableError: No valid JSON-RPC response within the size limit arrived.
        """

    async def request(self, method: Method[ParamsT, ResultT], parameters: ParamsT) -> ResultT:
        """Like `call`, but typed by a method from `sequencer.api.methods`. A malformed result raises `DecodeError`."""
        return from_json(await self.call(method.name, parameters), method.result)


class Connection(trio.abc.AsyncResource):
    """A WebSocket to a node. Its methods raise `UnreachableError` once it is broken."""

    def __init__(self, url: str, stream: trio.abc.Stream, max_message_bytes: int) -> None:
        self._url = url
        self._stream = stream
        self._socket = WebSocket(stream, WSConnection(ConnectionType.CLIENT), max_message_bytes)

    async def aclose(self) -> None:
        with trio.CancelScope(shield=True):
            await trio.aclose_forcefully(self._stream)

    async def handshake(self, host: str, target: str) -> None:
        await self._socket.send_event(events.Request(host, target))
        if not isinstance(await self._socket.receive_event(), events.AcceptConnection):
            body = await self._socket.receive_event()
            raise _parse_error(self._url, body.data if isinstance(body, events.RejectData) else b"")

    async def send(self, request: SubmitRequest) -> None:
        try:
            await self._socket.send(encode(request))
        except DisconnectedError as error:
            raise UnreachableError(f"{self._url}: {error}") from None

    async def receive(self, schema: type[_MessageT]) -> _MessageT:
        """Return the next message. Raise `ResponseError` if it is an error and `DecodeError` if it is malformed."""
        try:
            data = await self._socket.receive()
        except DisconnectedError as error:
            raise UnreachableError(f"{self._url}: {error}") from None
        if data.startswith(_ERROR_PREFIX):
            raise _parse_error(self._url, decode(data, ErrorMessage, "error").response)
        return decode(data, schema, "message")


class Endpoint(RpcCaller):
    """A pool of keep-alive connections to one node. Calls may run concurrently."""

    def __init__(self, url: str, max_response_bytes: int = MAX_RESPONSE_BYTES) -> None:
        """Take a URL such as `http://127.0.0.1:8600`. Proxy settings in the environment are ignored."""
        self.url = url.rstrip("/") + "/"
        self._max_response_bytes = max_response_bytes
        self._next_id = 0
        self._is_tls = url.lower().startswith("https:")
        self._http = httpx.AsyncClient(
            verify=_get_tls_context() if self._is_tls else _NO_TLS,
            timeout=httpx.Timeout(RESPONSE_TIMEOUT_SECONDS, connect=CONNECT_TIMEOUT_SECONDS),
            limits=httpx.Limits(max_connections=MAX_CONNECTIONS, keepalive_expiry=5.0),
            headers={"content-type": "application/json", "accept-encoding": "identity"},
            trust_env=False,
        )

    async def aclose(self) -> None:
        """Close the connections, even if the caller is cancelled. This does not block."""
        with trio.CancelScope(shield=True):
            await self._http.aclose()

    async def call(self, method: str, parameters: Params) -> Any:
        self._next_id += 1
        request = {"jsonrpc": "2.0", "id": self._next_id, "method": method, "params": parameters}
        try:
            value = json.loads(await self._post(encode_json(request).encode()))
        except (httpx.ConnectError, httpx.ConnectTimeout, httpx.UnsupportedProtocol, httpx.InvalidURL) as error:
            raise UnreachableError(f"{self.url}: {str(error) or type(error).__name__}", check="connect") from None
        except (httpx.HTTPError, ValueError, RecursionError) as error:
            raise UnreachableError(f"{self.url}: {str(error) or type(error).__name__}") from None
        if not isinstance(value, dict):
            raise UnreachableError(f"{self.url}: the response is not JSON-RPC")
        if "result" in value and value.get("id") == request["id"]:
            return value["result"]
        raise _make_error(self.url, value.get("error"))

    async def connect(self, target: str, seconds: float = RESPONSE_TIMEOUT_SECONDS) -> Connection:
        """Open a WebSocket to a path with an optional query, within `seconds`. Raises like `call`."""
        try:
            url = httpx.URL(self.url + target.lstrip("/"))
            with trio.fail_after(seconds):
                stream: trio.abc.Stream = await trio.open_tcp_stream(
                    url.host, url.port or (443 if self._is_tls else 80)
                )
                if self._is_tls:
                    stream = trio.SSLStream(stream, _get_tls_context(), server_hostname=url.host, https_compatible=True)
                connection = Connection(self.url, stream, self._max_response_bytes)
                try:
                    await connection.handshake(url.netloc.decode(), url.raw_path.decode())
                except BaseException:
                    await connection.aclose()
                    raise
                return connection
        except (OSError, ValueError, httpx.InvalidURL, DisconnectedError, trio.TooSlowError) as error:
            raise UnreachableError(f"{self.url}: {str(error) or type(error).__name__}", check="connect") from None

    async def _post(self, body: bytes) -> bytearray:
        """Return the raw response body. It is never decompressed, because that would bypass the size limit."""
        request = self._http.build_request("POST", self.url, content=body)
        request.stream = _Body(body)
        data = bytearray()
        async with aclosing(await self._http.send(request, stream=True)) as response:
            with trio.CancelScope() as scope:
                async for chunk in response.aiter_raw():
                    data += chunk
                    if len(data) > self._max_response_bytes:
                        scope.cancel()  # Unlike `break`, this unwinds httpx's nested async generators.
        if scope.cancel_called:
            message = f"{self.url}: the response exceeds max_response_bytes ({self._max_response_bytes})"
            raise UnreachableError(message, check="response.size")
        return data


def _parse_error(url: str, response: bytes) -> Exception:
    try:
        return _make_error(url, json.loads(response)["error"])
    except (ValueError, RecursionError, LookupError, TypeError):
        return _make_error(url, None)


def _make_error(url: str, error: object) -> Exception:
    if not isinstance(error, dict) or type(error.get("code")) is not int:
        return UnreachableError(f"{url}: the response is not JSON-RPC")
    data = error.get("data")
    error_type = RejectedError if error["code"] == ErrorCode.REJECTED else ResponseError
    return error_type(error["code"], str(error.get("message")), data if isinstance(data, dict) else {})
