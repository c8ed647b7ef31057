"""A call outlasts a slow link, but not a server that only trickles."""

from collections.abc import Iterable
from itertools import chain, repeat

import httpcore
import pytest
import trio
from trio.testing import MockClock

from sequencer.sdk.connection.http_connection import MIN_BYTES_PER_SECOND
from sequencer.sdk.connection.transport import RESPONSE_TIMEOUT_SECONDS, Endpoint
from sequencer.sdk.errors import UnreachableError
from tests.support.waiting import pass_virtual_time

HEAD = b"HTTP/1.1 200 OK\r\n\r\n"
BODY = b'{"id": 1, "result": 7}'


class PacedStream(httpcore.AsyncNetworkStream):
    """A socket that delivers the parts of a response with the same delay before each."""

    def __init__(self, parts: Iterable[bytes], delay: float) -> None:
        self._parts = iter(parts)
        self._delay = delay

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:  # noqa: ASYNC109
        pass

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:  # noqa: ASYNC109
        assert timeout is not None
        await pass_virtual_time(min(timeout, self._delay))
        if timeout < self._delay:
            raise httpcore.ReadTimeout
        return next(self._parts, b"")

    async def aclose(self) -> None:
        pass


async def call(monkeypatch: pytest.MonkeyPatch, parts: Iterable[bytes], delay: float) -> object:
    async def connect(host: str, port: int, seconds: float) -> PacedStream:
        return PacedStream(parts, delay)

    monkeypatch.setattr("sequencer.sdk.connection.http_connection._connect_tcp", connect)
    async with Endpoint("http://127.0.0.1:1") as endpoint:
        return await endpoint.call("method", [])


@pytest.mark.parametrize(
    ("start", "repeated"),
    [
        (HEAD, b" "),
        (HEAD + b" " * 1_000_000, b" "),
        (HEAD[:-2] + b"X: ", b"x"),
        (b"HTTP/1.1 100 Continue\r\n\r\n",) * 2,
    ],
    ids=["body", "after a fast start", "header", "interim responses"],
)
async def test_trickling_server_times_out(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock, start: bytes, repeated: bytes
) -> None:
    with trio.fail_after(2 * RESPONSE_TIMEOUT_SECONDS), pytest.raises(UnreachableError) as caught:
        await call(monkeypatch, chain([start], repeat(repeated)), 1.0)
    assert caught.value.check == "timeout"


async def test_response_at_the_minimum_rate_may_take_any_time(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    assert await call(monkeypatch, [HEAD, *[b" " * MIN_BYTES_PER_SECOND] * 300, BODY], 1.0) == 7


async def test_wait_for_the_first_byte_does_not_count_against_the_rate(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    head = HEAD[:-2] + b"Content-Length: %d\r\n\r\n" % len(BODY)
    assert await call(monkeypatch, [head, BODY], RESPONSE_TIMEOUT_SECONDS - 1) == 7
