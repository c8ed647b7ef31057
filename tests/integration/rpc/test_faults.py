"""Tests of how the server handles exceptions from the backend."""

import json
from contextlib import suppress

import httpx
import pytest
import trio

from sequencer.api.results.status import StatusResponse
from sequencer.node.http.config import RpcConfig
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.server import serve_rpc
from sequencer.protocol.errors import InvariantViolation
from tests.integration.rpc.conftest import serve
from tests.support.rpc_backend import InMemoryBackend


class FaultyNode(InMemoryBackend):
    """Raises the given exception from `get_status`."""

    def __init__(self, fault: Exception) -> None:
        super().__init__()
        self.fault = fault

    async def get_status(self) -> StatusResponse:
        raise self.fault


async def test_unexpected_exception_gets_internal_error_without_leaking_its_message(nursery: trio.Nursery) -> None:
    server = await serve(nursery, FaultyNode(ZeroDivisionError("secret")))
    error = await server.error("seq_status")
    assert (error["code"], "secret" in json.dumps(error)) == (-32603, False)
    assert await server.result("seq_rollups")


async def test_unavailable_backend_fails_calls_and_the_health_check(nursery: trio.Nursery) -> None:
    server = await serve(nursery, FaultyNode(UnavailableError("catches up")))
    async with httpx.AsyncClient(verify=False, trust_env=False) as http:
        health = await http.get(server.url + "health")
    assert ((await server.error("seq_status"))["code"], health.status_code) == (-32002, 503)


async def test_invariant_violation_stops_the_server() -> None:
    node = FaultyNode(InvariantViolation("two blocks at one height"))

    async def request_status(port: int) -> None:
        request = {"jsonrpc": "2.0", "id": 1, "method": "seq_status"}
        with suppress(httpx.RemoteProtocolError, httpx.ReadError):
            async with httpx.AsyncClient(verify=False, trust_env=False) as http:
                await http.post(f"http://127.0.0.1:{port}/", json=request)

    with pytest.RaisesGroup(InvariantViolation, flatten_subgroups=True), trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            await request_status(await nursery.start(serve_rpc, node, RpcConfig()))
            await trio.sleep_forever()
