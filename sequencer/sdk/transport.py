"""JSON-RPC over HTTP to a single node. `Client` builds failover and proof verification on top of `Endpoint`."""

from __future__ import annotations

import json
from abc import abstractmethod
from collections.abc import Mapping
from contextlib import aclosing
from typing import Any, TypeAlias

import httpx
import trio
from msgspec import Struct

from sequencer.api.encoding import encode_json, from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.methods import Method, ParamsT, ResultT
from sequencer.sdk.errors import RejectedError, ResponseError, UnreachableError

CONNECT_TIMEOUT_SECONDS = 2.0
RESPONSE_TIMEOUT_SECONDS = 12.0
"""Slightly longer than a node's own request deadline of 10 s."""
MAX_CONNECTIONS = 16
"""The size of the connection pool per endpoint."""
MAX_RESPONSE_BYTES = 64 << 20
"""The default limit on a response body. It is far above a node's page size, because a block is never split."""

Params: TypeAlias = Mapping[str, object] | Struct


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


class Endpoint(RpcCaller):
    """A pool of keep-alive connections to one node. Calls may run concurrently."""

    def __init__(self, url: str, max_response_bytes: int = MAX_RESPONSE_BYTES) -> None:
        """Take a URL such as `http://127.0.0.1:8600`. Proxy settings in the environment are ignored."""
        self.url = url.rstrip("/") + "/"
        self._max_response_bytes = max_response_bytes
        self._next_id = 0
        self._http = httpx.AsyncClient(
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
        except (httpx.HTTPError, httpx.InvalidURL, ValueError, RecursionError) as error:
            raise UnreachableError(f"{self.url}: {str(error) or type(error).__name__}") from None
        if not isinstance(value, dict):
            raise UnreachableError(f"{self.url}: the response is not JSON-RPC")
        if "result" in value and value.get("id") == request["id"]:
            return value["result"]
        raise _make_error(self.url, value.get("error"))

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


def _make_error(url: str, error: object) -> Exception:
    if not isinstance(error, dict) or type(error.get("code")) is not int:
        return UnreachableError(f"{url}: the response is not JSON-RPC")
    data = error.get("data")
    error_type = RejectedError if error["code"] == ErrorCode.REJECTED else ResponseError
    return error_type(error["code"], str(error.get("message")), data if isinstance(data, dict) else {})
