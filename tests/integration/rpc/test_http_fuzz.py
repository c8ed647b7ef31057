"""Fuzzes the HTTP layer with mutated requests."""

import random

import httpx
import pytest
import trio

from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc import events
from tests.integration.rpc.conftest import RunningServer, serve
from tests.support.rpc_backend import InMemoryBackend

STATUS = b'{"jsonrpc":"2.0","id":1,"method":"seq_status"}'
HOST = b"Host: 127.0.0.1\r\n"
JSON = HOST + b"Content-Type: application/json\r\n"
REQUESTS = (
    b"POST / HTTP/1.1\r\n" + JSON + b"Content-Length: 46\r\n\r\n" + STATUS,
    b"POST / HTTP/1.1\r\n"
    + JSON
    + b"Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n2e\r\n"
    + STATUS
    + b"\r\n0\r\n\r\n",
    b"GET /events?from=1 HTTP/1.1\r\n" + HOST + b"\r\n",
    b"GET /metrics HTTP/1.0\r\n" + HOST + b"Connection: upgrade\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\n\r\n",
    b"GET /health HTTP/1.1\r\n" + HOST + b"Connection: upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n",
)
LIMITS = RpcLimits(rate_per_second=1e6, rate_burst=1e6)


def mutate_request(rng: random.Random) -> bytes:
    """Return one request, or two pipelined ones, with up to three random edits."""
    text = bytearray(rng.choice(REQUESTS) * rng.choice((1, 1, 2)))
    for _ in range(rng.randrange(4)):
        at = rng.randrange(len(text))
        piece = rng.choice((rng.randbytes(1), b"", rng.randbytes(9), bytes(text[:40])))
        text[at : at + rng.randrange(12)] = piece
        text = text or bytearray(b"x")
    return bytes(text)


async def send_and_disconnect(port: int, text: bytes, seconds: float) -> None:
    """Send the bytes, read for `seconds`, and disconnect."""
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        try:
            await stream.send_all(text)
            with trio.move_on_after(seconds):
                async for _ in stream:
                    pass
        except trio.BrokenResourceError:
            return


async def count_connections(server: RunningServer) -> float:
    """Return the number of open connections, excluding the one that fetches the metric."""
    async with httpx.AsyncClient(verify=False, trust_env=False, timeout=60) as http:
        lines = (await http.get(server.url + "metrics")).text.splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("sequencer_rpc_connections ")) - 1


@pytest.mark.parametrize("seed", [1, 2])
async def test_mutated_requests_leak_no_connections(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, seed: int
) -> None:
    monkeypatch.setattr(events, "KEEP_ALIVE_SECONDS", 0.1)
    server = await serve(nursery, InMemoryBackend(), LIMITS)
    rng = random.Random(seed)
    for _ in range(15):
        async with trio.open_nursery() as clients:
            for _ in range(10):
                clients.start_soon(send_and_disconnect, server.port, mutate_request(rng), rng.random() / 20)
    with trio.fail_after(60):
        while await count_connections(server):
            pass
    assert await server.result("seq_status")
    assert not caplog.records
