"""Conformance with JSON-RPC 2.0 and HTTP (RFC 9110 and 9112)."""

import json
from typing import Any

import pytest
import trio

from sequencer.api import methods
from sequencer.api.encoding import to_json
from sequencer.api.methods import GET_PROOF, OutcomeProofParams
from sequencer.sdk import Client
from tests.integration.rpc.conftest import RunningServer, serve
from tests.integration.rpc.test_http import STATUS, connect, make_post, read_to_end
from tests.support.rpc_backend import InMemoryBackend

CALL = {"jsonrpc": "2.0", "method": "seq_status"}
HOST = " HTTP/1.1\nHost: localhost\n"
POST = f"POST /{HOST}Content-Type: application/json\n"
BODY = f"Content-Length: {len(STATUS)}\n\n{STATUS.decode()}"
CHUNKS = f"2e\n{STATUS.decode()}\n0\n"


async def exchange(server: RunningServer, request: str) -> str:
    """Send a request, half-close, and return everything that the server sends."""
    async with connect(server.port) as stream:
        await stream.send_all(request.replace("\n", "\r\n").encode())
        await stream.send_eof()
        return (await read_to_end(stream)).decode()


@pytest.mark.parametrize(
    ("text", "status", "expected"),
    [
        (POST + BODY, 200, '"result"'),
        (f"{POST}{BODY}GET /live{HOST}\n", 200, '"live"'),
        (f"POST / HTTP/1.0\nContent-Type: application/json-rpc; v=2\n{BODY}", 200, '"result"'),
        (f"{POST}Connection: Upgrade\nUpgrade: h2c\n{BODY}", 200, '"result"'),
        (f"{POST}Transfer-Encoding: chunked\n\n2e\n{STATUS.decode()}\n0\nX: y\n\n", 200, '"result"'),
        (f"{POST}Transfer-Encoding: chunked\n\nzz\n", 400, "-32600"),
        (f"{POST}Transfer-Encoding: chunked\n{BODY}", 400, "Content-Length"),
        (f"{POST}Transfer-Encoding: gzip\n\n", 501, "-32600"),
        (f"{POST}Content-Encoding: gzip\n{BODY}", 415, "accept-encoding: identity"),
        (POST + BODY[:-1], 400, "-32600"),
        (f"{POST}Expect: 100-continue\nContent-Length: 9999999\n\n", 413, "rpc.limits.max_body_bytes"),
        (f"{POST}Expect: other\n{BODY}", 417, "Expect"),
        pytest.param(f"{POST}X: {'x' * 20_000}\n{BODY}", 431, "rpc.limits.max_header_bytes", id="large header"),
        (f"DELETE /{HOST}\n", 405, "allow: POST, GET, HEAD, OPTIONS"),
        (f"GET /dashboard{HOST}\n", 200, "content-security-policy: default-src 'none'"),
        (f"GET /dashboard/../__init__.py{HOST}\n", 404, "/dashboard"),
        (f"OPTIONS /health{HOST}\n", 204, "allow: GET, HEAD, OPTIONS"),
        (f"OPTIONS *{HOST}\n", 204, "date: "),
        (f"HEAD /live{HOST}\nGET /live{HOST}\n", 200, "\r\n\r\nHTTP/1.1 200"),
        (f"GET http://localhost/live{HOST}\n", 200, '"live"'),
        (f"GET http://evil.example/live{HOST}\n", 403, "rpc.allowed_hosts"),
        (f"GET /blocks{HOST}\n", 426, "upgrade: websocket"),
        ("GET /live HTTP/1.1\n\n", 400, "Host"),
        (f"GET /live{HOST}Host: localhost\n\n", 400, "Host"),
        (f"FETCH /live{HOST}\n", 400, "method"),
        (f"CONNECT localhost:80{HOST}\n", 404, "unknown route"),
        ("GET /live HTTP/2.0\nHost: localhost\n\n", 505, "HTTP/1.1"),
        (f"{POST}Content-Length: 1\n{BODY}", 400, "Content-Length"),
        (f"{POST}Content-Length: 46\nTransfer-Encoding: chunked\n\n{CHUNKS}\n", 400, "Content-Length"),
        (f"{POST}Transfer-Encoding:\n{BODY}", 400, "Transfer-Encoding"),
        (f"{POST}Transfer-Encoding: gzip, chunked\n\n{CHUNKS}\n", 501, "chunked"),
        (f"{POST}Connection: Upgrade\nUpgrade: h2c\nTransfer-Encoding: chunked\n\n{CHUNKS}\n", 200, '"result"'),
        (f"{POST}Connection: Upgrade\nUpgrade: h2c\n{BODY}GET /live{HOST}\n", 200, '"live"'),
        (f"{POST}Connection: close\n{BODY}", 200, "connection: close"),
        (f"{POST}Transfer-Encoding: chunked\n\n{CHUNKS}Origin: http://evil.example\n\n", 200, '"result"'),
        pytest.param(f"{POST}Content-Length: {'0' * 5_000}46\n\n", 400, "Content-Length", id="long length"),
        pytest.param(
            f"{POST}Transfer-Encoding: chunked\n\n{CHUNKS}X: {'x' * 20_000}\n\n",
            431,
            "rpc.limits.max_header_bytes",
            id="large trailer",
        ),
        pytest.param(
            f"{POST}Transfer-Encoding: chunked\n\n100001\n{' ' * 0x100001}\n0\n\n",
            413,
            "rpc.limits.max_body_bytes",
            id="large chunk",
        ),
    ],
)
async def test_http_request_gets_the_standard_response(
    server: RunningServer, text: str, status: int, expected: str
) -> None:
    response = await exchange(server, text)
    assert response.startswith(f"HTTP/1.1 {status} ")
    assert expected in response


async def test_client_that_expects_100_is_told_to_continue(server: RunningServer) -> None:
    async with connect(server.port) as stream:
        await stream.send_all(make_post(server.port, b"", len(STATUS))[:-2] + b"Expect: 100-continue\r\n\r\n")
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 100")
        await stream.send_all(STATUS)
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")


async def test_batch_answers_calls_and_invalid_requests_but_not_notifications(server: RunningServer) -> None:
    ids = [0, -1, 1.5, 2**70, "", "x" * 200, None]
    calls = [{**CALL, "id": each, "params": None} for each in ids]
    notifications = [CALL, {**CALL, "method": "missing"}, {**CALL, "params": [1]}]
    invalid = [1, [], {**CALL, "method": 1}, {**CALL, "params": "bar"}, {**CALL, "id": True}]
    responses = (await server.post(json.dumps([*calls, *notifications, *invalid]).encode())).json()
    found = [(response["id"], response.get("error", {}).get("code")) for response in responses]
    assert found == [*((each, None) for each in ids), *[(None, -32600)] * len(invalid)]


def test_positional_proof_parameters_follow_their_kind() -> None:
    assert GET_PROOF.read_params(["outcome", "0x" + "00" * 32]) == OutcomeProofParams(bytes(32))


async def test_client_ignores_result_fields_that_it_does_not_know(nursery: trio.Nursery) -> None:
    class NewerNode(InMemoryBackend):
        async def get_status(self) -> Any:
            status = to_json(await super().get_status())
            return status | {"added": 1, "gossip": status["gossip"] | {"added": 2}}

    server = await serve(nursery, NewerNode())
    async with Client(server.url) as client:
        assert await client.request(methods.STATUS, methods.NoParams()) == await InMemoryBackend().get_status()
