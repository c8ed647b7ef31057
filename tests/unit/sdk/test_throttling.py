"""The L1 client pauses after the HTTP status 429, whatever the body says."""

import json
import time
from contextlib import aclosing
from dataclasses import dataclass, field
from email.utils import formatdate

import pytest
import trio
from starlette.requests import Request
from trio.testing import MockClock

from sequencer.sdk.bridge.l1 import (
    MAX_RATE_LIMIT_SECONDS,
    MAX_RESPONSE_BYTES,
    MIN_RATE_LIMIT_SECONDS,
    L1Client,
    L1FailureKind,
    classify_failure,
)
from sequencer.sdk.errors import ClientError
from sequencer.testing.devnet.l1.provider import L1Provider
from tests.support.scripted_http import script_servers

FIRST, SECOND = "127.0.0.1", "127.0.0.2"
NOW = 1_800_000_000


@dataclass
class Servers:
    """Stands in for all HTTP servers. The one at `FIRST` refuses its first calls."""

    refusals: int = 1
    body: bytes = b""
    retry_after: str | None = None
    calls: list[tuple[str, float]] = field(default_factory=list)
    """The host of each call other than for the chain id, and its time."""

    def answer(self, host: str, request: bytes) -> bytes:
        call = json.loads(request.partition(b"\r\n\r\n")[2])
        if call["method"] != "eth_chainId":
            self.calls.append((host, round(trio.current_time(), 3)))
            if host == FIRST and self.refusals:
                self.refusals -= 1
                header = "" if self.retry_after is None else f"Retry-After: {self.retry_after}\r\n"
                return f"HTTP/1.0 429 Too Many Requests\r\n{header}\r\n".encode() + self.body
        return b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps({"id": call["id"], "result": "0x1"}).encode()


@pytest.fixture
def servers(monkeypatch: pytest.MonkeyPatch) -> Servers:
    fake = Servers()
    script_servers(monkeypatch, fake.answer)
    return fake


BODIES = {
    "empty": b"",
    "page": b"<html>",
    "unknown error": b'{"id": 2, "error": {"code": -32007, "message": "upgrade your plan"}}',
    "revert": b'{"id": 2, "error": {"code": 3, "message": "execution reverted"}}',
    "result": b'{"id": 2, "result": null}',
    "too large": bytes(MAX_RESPONSE_BYTES + 1),
}


@pytest.mark.parametrize("name", BODIES)
async def test_status_429_is_a_rate_limit_that_also_delays_the_next_call(
    servers: Servers, autojump_clock: MockClock, name: str
) -> None:
    servers.body = BODIES[name]
    async with L1Client(f"http://{FIRST}", attempts=1) as l1:
        with pytest.raises(ClientError) as refusal:
            await l1.call("method", [])
        assert await l1.call("method", []) == "0x1"
    assert classify_failure(refusal.value) is L1FailureKind.RATE_LIMIT
    assert ("upgrade your plan" in str(refusal.value)) == (name == "unknown error")
    assert servers.calls == [(FIRST, 0), (FIRST, MIN_RATE_LIMIT_SECONDS)]


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("7", 7),
        (formatdate(NOW + 9, usegmt=True), 9),
        ("86400", MAX_RATE_LIMIT_SECONDS),
        ("9" * 5_000, MAX_RATE_LIMIT_SECONDS),
        *[(useless, MIN_RATE_LIMIT_SECONDS) for useless in ("0", "-5", "nan", "soon", "é", formatdate(0, usegmt=True))],
    ],
    ids=lambda value: str(value)[:30],
)
async def test_retry_after_is_respected_within_bounds(
    servers: Servers, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, header: str, seconds: float
) -> None:
    monkeypatch.setattr(time, "time", lambda: NOW)
    servers.retry_after = header
    async with L1Client(f"http://{FIRST}") as l1:
        assert await l1.call("method", []) == "0x1"
    assert servers.calls == [(FIRST, 0), (FIRST, seconds)]


async def test_other_endpoint_serves_during_a_pause(servers: Servers, autojump_clock: MockClock) -> None:
    servers.retry_after = "7"
    async with L1Client(f"http://{FIRST},http://{SECOND}") as l1:
        await l1.call("method", [])
        l1.switch_endpoint()
        await l1.call("method", [])
    assert servers.calls == [(FIRST, 0), (SECOND, 0), (SECOND, 0)]


async def test_provider_of_a_devnet_passes_the_pause_of_its_upstream_on(
    servers: Servers, autojump_clock: MockClock
) -> None:
    async def receive() -> dict[str, object]:
        return {"type": "http.request", "body": b'{"id": 1, "method": "method"}'}

    servers.retry_after = "7"
    async with aclosing(L1Provider(f"http://{FIRST}")) as provider:
        response = await provider.handle(Request({"type": "http", "headers": []}, receive))
    assert (response.status_code, response.headers["retry-after"]) == (429, "7")
