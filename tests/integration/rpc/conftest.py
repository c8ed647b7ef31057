"""Fixtures that run the real RPC server over an in-memory backend on a free loopback port."""

import json
from dataclasses import dataclass

import httpx
import pytest
import trio

from sequencer.node.http.config import RpcConfig
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.server import serve_rpc
from tests.support.openrpc import validate_call
from tests.support.rpc_backend import InMemoryBackend


@dataclass(frozen=True)
class RunningServer:
    """A server's backend and port, with helpers that send raw JSON instead of using the SDK."""

    node: InMemoryBackend
    port: int

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/"

    async def post(self, body: bytes, **headers: str) -> httpx.Response:
        """Send a body unchanged, by default as JSON, and return the HTTP response."""
        headers = {"content-type": "application/json", **headers}
        async with httpx.AsyncClient(verify=False, trust_env=False, timeout=60) as http:
            return await http.post(self.url, content=body, headers=headers)

    async def call(self, method: str, parameters: object = None) -> dict[str, object]:
        """Return the full JSON-RPC response to one call, which must match the OpenRPC document."""
        request = {"jsonrpc": "2.0", "id": 7, "method": method, "params": parameters or {}}
        response = (await self.post(json.dumps(request).encode())).json()
        assert response["jsonrpc"] == "2.0"
        assert response["id"] == 7
        validate_call(method, request["params"], response)
        return dict(response)

    async def result(self, method: str, parameters: object = None) -> object:
        """Return the result of a call that must succeed."""
        response = await self.call(method, parameters)
        assert "result" in response, response
        return response["result"]

    async def error(self, method: str, parameters: object = None) -> dict[str, object]:
        """Return the error of a call that must fail."""
        response = await self.call(method, parameters)
        assert "error" in response, response
        error = response["error"]
        assert isinstance(error, dict)
        return error


async def serve(nursery: trio.Nursery, node: InMemoryBackend, limits: RpcLimits | None = None) -> RunningServer:
    """Start a server that ends with the nursery."""
    port = await nursery.start(serve_rpc, node, RpcConfig(limits=limits or RpcLimits()))
    return RunningServer(node, port)


@pytest.fixture
async def server(nursery: trio.Nursery) -> RunningServer:
    """A server with the default limits and a chain without blocks."""
    return await serve(nursery, InMemoryBackend())
