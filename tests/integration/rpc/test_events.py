"""Tests of the server-sent event stream."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import httpx
import trio

from sequencer.node.http.limits import RpcLimits
from sequencer.protocol.chain.commitment import CommitmentCertificate
from tests.integration.rpc.conftest import RunningServer, serve
from tests.support.rpc_backend import InMemoryBackend


class Events:
    """Parses events from a raw socket. Each event is one HTTP chunk, so chunk headers never split its lines."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._buffer = b""

    async def _read_line(self) -> str:
        while b"\n" not in self._buffer:
            chunk = await self._stream.receive_some()
            assert chunk, "the stream ended"
            self._buffer += chunk
        line, self._buffer = self._buffer.split(b"\n", 1)
        return line.decode()

    async def next(self) -> tuple[str, int]:
        """Return the next event's name and height."""
        name = ""
        with trio.fail_after(60):
            while True:
                line = await self._read_line()
                if line.startswith("event: "):
                    name = line[7:]
                elif line.startswith("data: "):
                    data = json.loads(line[6:])
                    return name, data.get("height", data.get("oldest_height"))


@asynccontextmanager
async def listen(server: RunningServer, query: str = "", header: str = "") -> AsyncIterator[Events]:
    stream = await trio.open_tcp_stream("127.0.0.1", server.port)
    async with stream:
        request = f"GET /events{query} HTTP/1.1\r\nHost: 127.0.0.1:{server.port}\r\n{header}\r\n"
        await stream.send_all(request.encode())
        yield Events(stream)


async def test_stream_sends_stored_then_new_blocks_each_before_its_certificate(server: RunningServer) -> None:
    server.node.advance()
    server.node.advance()
    async with listen(server, "?from=2") as stream:
        past = [await stream.next(), await stream.next()]
        server.node.advance(is_certified=False)
        present = await stream.next()
        server.node.certify(3)
        certificate = await stream.next()
    assert past == [("block", 2), ("certificate", 2)]
    assert (present, certificate) == (("block", 3), ("certificate", 3))


class SlowDisk(InMemoryBackend):
    """Reports a certified height before the certificate can be read."""

    def __init__(self) -> None:
        super().__init__()
        self.requested = trio.Event()
        self.is_written = False

    async def get_certificate(self, from_height: int) -> CommitmentCertificate | None:
        self.requested.set()
        return await super().get_certificate(from_height) if self.is_written else None


async def test_certificate_is_streamed_only_after_it_is_stored(nursery: trio.Nursery) -> None:
    node = SlowDisk()
    server = await serve(nursery, node)
    node.advance()
    async with listen(server) as stream:
        assert await stream.next() == ("block", 1)
        await node.requested.wait()
        node.is_written = True
        node.certify(1)
        assert await stream.next() == ("certificate", 1)


async def test_last_event_id_overrides_the_start_height(server: RunningServer) -> None:
    """Browsers reconnect with the original URL."""
    for _ in range(3):
        server.node.advance()
    async with listen(server, "?from=1", "Last-Event-ID: 2\r\n") as stream:
        assert await stream.next() == ("block", 3)


async def test_stream_reports_pruned_blocks_and_continues_at_the_oldest(server: RunningServer) -> None:
    for _ in range(4):
        server.node.advance()
    server.node.oldest_height = 3
    async with listen(server, "?from=1") as stream:
        assert [await stream.next(), await stream.next()] == [("pruned", 3), ("block", 3)]


async def test_invalid_start_height_gets_http_400(server: RunningServer) -> None:
    async with httpx.AsyncClient(verify=False, trust_env=False) as http:
        for query in ("?from=-1", "?from=x", "?from=" + "9" * 30):
            assert (await http.get(server.url + "events" + query)).status_code == 400


async def test_head_request_succeeds_without_holding_a_stream(server: RunningServer) -> None:
    async with httpx.AsyncClient(verify=False, trust_env=False) as http:
        assert (await http.head(server.url + "events")).status_code == 200
        assert "sequencer_rpc_streams 0" in (await http.get(server.url + "metrics")).text


async def test_stream_beyond_the_limit_is_rejected_until_another_closes(nursery: trio.Nursery) -> None:
    server = await serve(nursery, InMemoryBackend(), RpcLimits(max_streams=1))
    server.node.advance()
    async with httpx.AsyncClient(verify=False, trust_env=False) as http:
        async with listen(server) as stream:
            await stream.next()
            assert (await http.get(server.url + "events")).status_code == 503
        with trio.fail_after(60):
            while "sequencer_rpc_streams 0" not in (await http.get(server.url + "metrics")).text:
                pass
    async with listen(server) as stream:
        assert await stream.next() == ("block", 1)
