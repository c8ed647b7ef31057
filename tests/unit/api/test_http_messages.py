"""The reader of HTTP messages gives the same events however the data is divided, and bounds what it keeps."""

import gc
import random
import weakref
from collections.abc import Iterable

import pytest
from httptools import HttpRequestParser, HttpResponseParser

from sequencer.api.http_messages import (
    SLICE_BYTES,
    End,
    Head,
    MalformedMessageError,
    MessageReader,
    OversizedHeadError,
)

LIMIT = 4_096
POST = b"POST /path HTTP/1.1\r\nEmpty:\r\nHost:  a \r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
UPGRADE = b"Connection: upgrade\r\nUpgrade: h2c\r\n"
REQUESTS = [
    POST + b"Content-Length: 5\r\n\r\nhello",
    CHUNKED + b"2;a=b\r\nhe\r\n3\r\nllo\r\n0\r\nHost: b\r\n\r\n",
    POST + UPGRADE + b"Content-Length: 5\r\n\r\nhello",
    POST + UPGRADE + b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
]


def read_messages(reader: MessageReader, parts: Iterable[bytes]) -> list[tuple[Head, bytes]]:
    """Return the head and the body of each complete message."""
    messages = []
    for part in parts:
        reader.feed(part)
        while (event := reader.pop()) is not None:
            if isinstance(event, Head):
                head, body = event, b""
            elif event is End.MESSAGE:
                messages.append((head, body))
            else:
                body += event
    return messages


def divide(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]


@pytest.mark.parametrize("size", [1, 7, 100, 1 << 20])
def test_pipelined_requests_keep_their_headers_and_bodies(size: int) -> None:
    reader = MessageReader(HttpRequestParser, LIMIT)
    messages = read_messages(reader, divide(b"".join(REQUESTS) * 20, size))
    found = [(head.target, head.fields[b"host"], head.fields[b"empty"], body) for head, body in messages]
    assert found == [(b"/path", b"a", b"", b"hello")] * 80
    assert reader.is_empty


def test_start_of_a_further_message_is_not_forgotten() -> None:
    reader = MessageReader(HttpRequestParser, LIMIT)
    assert len(read_messages(reader, [REQUESTS[0] + b"POST"])) == 1
    assert not reader.is_empty


@pytest.mark.parametrize(
    ("start", "repeated"),
    [
        (b"", b"\r\n"),
        (b"GET /", b"x"),
        (POST, b"x"),
        (POST + b"Name: ", b"x"),
        (POST + b"Name:", b" "),
        (POST, b"a:\r\n"),
        (CHUNKED, b"0"),
        (CHUNKED + b"1;", b"x"),
        (CHUNKED + b"0\r\nName: ", b"x"),
        (CHUNKED + b"0\r\n", b"a:\r\n"),
    ],
)
@pytest.mark.parametrize("size", [1, 1 << 20])
def test_endless_head_or_trailer_is_refused_near_the_limit(start: bytes, repeated: bytes, size: int) -> None:
    data = start + repeated * ((LIMIT + 2 * SLICE_BYTES) // len(repeated))
    with pytest.raises(OversizedHeadError):
        read_messages(MessageReader(HttpRequestParser, LIMIT), divide(data, size))


@pytest.mark.parametrize("start", [b"GET / HTTP/1.1\r\n", CHUNKED + b"0\r\n"])
def test_complete_headers_or_trailers_are_refused_just_above_the_limit(start: bytes) -> None:
    assert read_messages(MessageReader(HttpRequestParser, 100), [start + b"a: %b\r\n\r\n" % (b"x" * 98)])
    with pytest.raises(OversizedHeadError):
        read_messages(MessageReader(HttpRequestParser, 100), [start + b"a: %b\r\n\r\n" % (b"x" * 100)])


def test_one_event_parses_only_one_slice_of_tiny_chunks() -> None:
    reader = MessageReader(HttpRequestParser, LIMIT)
    reader.feed(CHUNKED + b"1\r\nx\r\n" * 10_000)
    assert isinstance(reader.pop(), Head)
    assert len(reader._events) < SLICE_BYTES / 6


def test_response_cannot_change_the_protocol() -> None:
    with pytest.raises(MalformedMessageError):
        read_messages(MessageReader(HttpResponseParser, LIMIT), [b"HTTP/1.1 101 OK\r\n" + UPGRADE + b"\r\n"])


def test_interruption_within_a_callback_is_not_blamed_on_the_peer() -> None:
    class InterruptedReader(MessageReader):
        def on_body(self, data: bytes) -> None:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        read_messages(InterruptedReader(HttpRequestParser, LIMIT), REQUESTS)


def test_closed_reader_needs_no_garbage_collection() -> None:
    gc.disable()
    try:
        reader = MessageReader(HttpRequestParser, LIMIT)
        read_messages(reader, [POST])
        reference = weakref.ref(reader)
        reader.close()
        del reader
        assert reference() is None
    finally:
        gc.enable()


def test_mutated_requests_have_the_same_result_however_they_are_divided() -> None:
    def read(data: bytes, size: int) -> list[tuple[Head, bytes]] | None:
        try:
            return read_messages(MessageReader(HttpRequestParser, LIMIT), divide(data, size))
        except MalformedMessageError:
            return None

    rng = random.Random(1)
    valid = 0
    for _ in range(2_000):
        text = bytearray(b"".join(rng.choices(REQUESTS, k=2)))
        at = rng.randrange(len(text))
        text[at : at + rng.randrange(4)] = rng.choice((b"", b"\r\n", b"\n", b" ", b"0", rng.randbytes(1)))
        whole = read(bytes(text), len(text))
        assert read(bytes(text), rng.randrange(1, 30)) == whole
        valid += bool(whole)
    assert 200 < valid < 1_800
