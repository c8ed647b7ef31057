"""A proxy in front of an Ethereum node that fails in the ways in which hosted endpoints do."""

import json
import math
import random
import socket
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Any

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from sequencer.api.encoding import encode_json
from sequencer.api.l1_urls import remove_secrets
from sequencer.node.http.config import RpcConfig
from sequencer.node.http.json_server import JsonRpcServer, read_body
from sequencer.sdk.bridge.l1 import MAX_RATE_LIMIT_SECONDS
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import ResponseError, ThrottledError, UnreachableError
from sequencer.testing.devnet.fault_types import ProviderFaults

MAX_BODY_BYTES = 1 << 20
MAX_COUNTED_METHODS = 256
_BLOCK_PARAMETERS = {
    "eth_getBlockByNumber": 0,
    **dict.fromkeys(("eth_call", "eth_estimateGas", "eth_getBalance", "eth_getCode", "eth_getTransactionCount"), 1),
}
"""The position of the parameter that names a block."""


class L1Provider:
    """Forwards single JSON-RPC calls at any path, subject to `faults`, which can be changed at any time."""

    def __init__(self, upstream_url: str, seed: int = 0) -> None:
        self._upstream_url = upstream_url
        self._upstream = Endpoint(upstream_url, name="the L1")
        self._rng = random.Random(seed)
        self.url = ""
        self.faults = ProviderFaults()
        self.calls: Counter[str] = Counter()
        """The calls that have arrived, by method."""

    async def aclose(self) -> None:
        await self._upstream.aclose()

    async def handle(self, request: Request) -> Response:
        """Answer one HTTP request with the upstream's response, unless it is malformed or a fault intervenes."""
        try:
            call = json.loads(await read_body(request, MAX_BODY_BYTES))
            method = str(call["method"])
            parameters = list(call.get("params", ()))
            envelope = {"id": call.get("id")}
        except ValueError, LookupError, TypeError:
            return _make_error({"id": None}, 400, -32600, "expected a single JSON-RPC call")
        if len(self.calls) < MAX_COUNTED_METHODS or method in self.calls:
            self.calls[method[:64]] += 1
        faults = self.faults
        if faults.is_down:
            return Response("service unavailable", 503)
        if self._rng.random() < faults.error_rate:
            return _make_error(envelope, 429, -32005, "request rate exceeded")
        try:
            if method == "eth_getLogs" and faults.max_log_blocks:
                first, last = await self._get_range(parameters[0])
                if last - first >= faults.max_log_blocks:
                    return _make_error(envelope, 400, -32005, f"a query may span {faults.max_log_blocks} blocks")
            if faults.lag_blocks and self._rng.random() < 0.5:
                result = await self._call_lagging(method, parameters, faults.lag_blocks)
            else:
                result = await self._upstream.call(method, parameters)
            response = _make_response({**envelope, "result": result})
        except ResponseError as error:
            message = remove_secrets(error.message, self._upstream_url)
            response = _make_error(envelope, 200, error.code, message, error.data.get("data"))
        except ThrottledError as error:
            seconds = math.ceil(min(error.retry_after_seconds, MAX_RATE_LIMIT_SECONDS))
            return Response("too many requests", 429, {"retry-after": str(seconds)})
        except UnreachableError:
            return Response("bad gateway", 502)
        except ValueError, LookupError, TypeError, AttributeError:
            return _make_error(envelope, 400, -32602, "invalid parameters")
        is_lost = faults.lost_method in ("", method) and self._rng.random() < faults.loss_rate
        return Response("bad gateway", 502) if is_lost else response

    async def _resolve(self, tag: str, lag: int = 0) -> int:
        """Return the block number that a tag means. `lag` lowers only named tags, such as `latest`."""
        if tag.startswith("0x"):
            return int(tag, 16)
        block = await self._upstream.call("eth_getBlockByNumber", ["latest" if tag == "pending" else tag, False])
        return max(0, int(block["number"], 16) - lag)

    async def _get_range(self, query: dict[str, Any], lag: int = 0) -> list[int]:
        return [await self._resolve(query.get(name, "latest"), lag) for name in ("fromBlock", "toBlock")]

    async def _call_lagging(self, method: str, parameters: list[Any], lag: int) -> Any:
        """Answer as a server that lacks the latest `lag` blocks. It truncates logs without saying so."""
        head = await self._resolve("latest", lag)
        if method == "eth_blockNumber":
            return hex(head)
        if method == "eth_getLogs":
            first, last = await self._get_range(parameters[0], lag)
            if first > head:
                return []
            parameters = [parameters[0] | {"fromBlock": hex(first), "toBlock": hex(min(last, head))}]
        elif (position := _BLOCK_PARAMETERS.get(method)) is not None:
            number = await self._resolve(parameters[position] if position < len(parameters) else "latest", lag)
            if number > head and method == "eth_getBlockByNumber":
                return None
            if number > head:
                raise ResponseError(-32000, "header not found", {})
            parameters = [*parameters[:position], hex(number), *parameters[position + 1 :]]
        result = await self._upstream.call(method, parameters)
        is_receipt = method == "eth_getTransactionReceipt" and result is not None
        if is_receipt and int(result["blockNumber"], 16) > head:
            return None
        return result


def _make_error(envelope: dict[str, Any], status: int, code: int, message: str, data: object = None) -> Response:
    error = {"code": code, "message": message} | ({} if data is None else {"data": data})
    return _make_response({**envelope, "error": error}, status)


def _make_response(fields: dict[str, Any], status: int = 200) -> Response:
    # Starlette's `JSONResponse` cannot encode an id that has an unpaired surrogate.
    return Response(encode_json({"jsonrpc": "2.0", **fields}), status, media_type="application/json")


@asynccontextmanager
async def serve_provider(upstream_url: str, listener: socket.socket | None = None) -> AsyncIterator[L1Provider]:
    """Serve a provider on a listening socket, by default on a free loopback port."""
    async with aclosing(L1Provider(upstream_url)) as provider, trio.open_nursery() as nursery:
        server = JsonRpcServer(RpcConfig(), {}, [Route("/{path:path}", provider.handle, methods=["POST"])])
        provider.url = await server.start(nursery, listener)
        yield provider
        nursery.cancel_scope.cancel()
