"""An endpoint reads every form of HTTP response, and reuses a connection only after a clean end."""

import pytest

from sequencer.sdk.connection.http_connection import MAX_HEAD_BYTES
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import UnreachableError
from tests.support.scripted_http import script_servers

URL = "http://127.0.0.1:1"
BODY = b'{"id": 1, "result": 7}'
OK = b"HTTP/1.1 200 OK\r\n"
SIZED = b"Content-Length: %d\r\n\r\n%b" % (len(BODY), BODY)
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n" % (len(BODY), BODY)
HUGE_HEADER = b"X: %b\r\n" % (b"x" * MAX_HEAD_BYTES)
VALID = {
    "length": (OK + SIZED, True),
    "chunks": (OK + CHUNKED + b"X: y\r\n\r\n", True),
    "no reason": (b"HTTP/1.1 200\r\n" + SIZED, True),
    "interim responses": (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\n\r\n" + OK + SIZED, True),
    "offer of an upgrade": (OK + b"Connection: Upgrade\r\nUpgrade: h2\r\n" + SIZED, True),
    "until the end": (OK + b"\r\n" + BODY, False),
    "close": (OK + b"Connection: close\r\n" + SIZED, False),
    "HTTP/1.0": (b"HTTP/1.0 200 OK\r\n" + SIZED, False),
    "second response": (OK + SIZED + OK + SIZED, False),
    "start of a second response": (OK + SIZED + b"HTT", False),
}
INVALID = {
    "nothing": (b"", "disconnected"),
    "only an interim response": (b"HTTP/1.1 100 Continue\r\n\r\n", "disconnected"),
    "short body": (OK + SIZED[:-1], "disconnected"),
    "missing end of chunks": (OK + CHUNKED, "disconnected"),
    "other protocol": (b"SSH-2.0\r\n", "invalid HTTP"),
    "two lengths": (OK + b"Content-Length: 1\r\n" + SIZED, "invalid HTTP"),
    "large header": (OK + HUGE_HEADER + SIZED, "too large"),
    "large trailer": (OK + CHUNKED + HUGE_HEADER + b"\r\n", "too large"),
    "large body": (OK + b"\r\n" + BODY + b" " * 1_000, "max_response_bytes"),
}


@pytest.mark.parametrize(("response", "is_reusable"), VALID.values(), ids=VALID)
async def test_valid_response_is_read(monkeypatch: pytest.MonkeyPatch, response: bytes, is_reusable: bool) -> None:
    streams = script_servers(monkeypatch, lambda host, request: response)
    async with Endpoint(URL) as endpoint:
        assert await endpoint.call("method", []) == 7
        assert [stream.is_closed for stream in streams] == [not is_reusable]
    assert streams[0].is_closed


@pytest.mark.parametrize(("response", "problem"), INVALID.values(), ids=INVALID)
async def test_invalid_response_ends_its_connection(
    monkeypatch: pytest.MonkeyPatch, response: bytes, problem: str
) -> None:
    streams = script_servers(monkeypatch, lambda host, request: response)
    async with Endpoint(URL, max_response_bytes=1_000) as endpoint:
        with pytest.raises(UnreachableError, match=problem):
            await endpoint.call("method", [])
        assert [stream.is_closed for stream in streams] == [True]


async def test_url_cannot_add_a_line_to_the_request(monkeypatch: pytest.MonkeyPatch) -> None:
    requests = []

    def answer(host: str, request: bytes) -> bytes:
        requests.append(request)
        return OK + SIZED

    script_servers(monkeypatch, answer)
    async with Endpoint(URL) as endpoint:
        await endpoint.call("method", [], "a b\r\nX: y")
    assert requests[0].startswith(b"POST /a%20bX:%20y HTTP/1.1\r\nhost: ")
