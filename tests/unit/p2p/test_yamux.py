"""The multiplexer and its socket, against a second muxer and against hand-written frames."""

import random
import socket
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from p2p.errors import ConnectionLost
from p2p.noise_socket import NoiseSocket
from p2p.yamux import (
    ACK,
    DATA,
    FIN,
    GO_AWAY,
    HEADER,
    INITIAL_WINDOW_BYTES,
    MAX_BODY_BYTES,
    MAX_STREAMS,
    PING,
    RST,
    SYN,
    WINDOW_UPDATE,
    WORK_PER_SECOND,
    Muxer,
    Stream,
)

Sockets = tuple[socket.socket, socket.socket]


class NullCipher:
    def encrypt(self, plaintext: bytes) -> bytes:
        return plaintext

    def decrypt(self, ciphertext: bytes) -> bytes:
        return ciphertext


@pytest.fixture
def sockets() -> Iterator[Sockets]:
    """A connected pair. The first has such a small buffer that its writes are usually partial."""
    first, second = socket.socketpair()
    first.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
    with first, second:
        yield first, second


def start(nursery: trio.Nursery, raw: socket.socket, *, is_initiator: bool = False) -> Muxer:
    muxer = Muxer(NoiseSocket(raw, NullCipher()), is_initiator)
    nursery.start_soon(muxer.run)
    return muxer


def frame(kind: int, flags: int = 0, stream_id: int = 1, value: int = 0) -> bytes:
    return HEADER.pack(0, kind, flags, stream_id, value)


def seal(plaintext: bytes) -> bytes:
    return len(plaintext).to_bytes(2, "big") + plaintext


async def read_exactly(stream: Stream, count: int) -> bytes:
    data = b""
    while len(data) < count:
        data += await stream.read(count - len(data))
    return data


async def test_partial_writes_of_two_streams_arrive_intact(nursery: trio.Nursery, sockets: Sockets) -> None:
    """The second stream is read first, so the full window of the first must not block it."""
    sender = start(nursery, sockets[0], is_initiator=True)
    receiver = start(nursery, sockets[1])
    sent = [random.Random(seed).randbytes(3 * INITIAL_WINDOW_BYTES) for seed in range(2)]
    for data in sent:
        sender.open_stream().enqueue(data)
    sender.flush()
    assert sender._socket.is_blocked
    first = await receiver.accept_stream()
    second = await receiver.accept_stream()
    assert await read_exactly(second, len(sent[1])) == sent[1]
    assert len(first.unread) == INITIAL_WINDOW_BYTES
    assert await read_exactly(first, len(sent[0])) == sent[0]


@pytest.mark.parametrize("size", [1, 5, 12, 13, 100])
async def test_frames_are_parsed_regardless_of_message_and_read_boundaries(
    nursery: trio.Nursery, sockets: Sockets, size: int
) -> None:
    muxer = start(nursery, sockets[0])
    unknown_stream = frame(DATA, 0, 9, 3) + b"???"
    frames = frame(DATA, SYN, 1, 3) + b"one" + unknown_stream + frame(DATA) + frame(DATA, FIN, 1, 3) + b"two"
    for byte in b"".join(seal(frames[start : start + size]) for start in range(0, len(frames), size)):
        sockets[1].send(bytes([byte]))
        await wait_all_tasks_blocked()
    stream = await muxer.accept_stream()
    assert await read_exactly(stream, 6) == b"onetwo"
    with pytest.raises(ConnectionLost):
        await stream.read(1)


async def test_bytes_that_the_handshake_read_ahead_are_not_lost(nursery: trio.Nursery, sockets: Sockets) -> None:
    muxer = Muxer(NoiseSocket(sockets[0], NullCipher(), seal(b"two")), False, frame(DATA, SYN, 1, 6) + b"one")
    nursery.start_soon(muxer.run)
    assert await read_exactly(await muxer.accept_stream(), 6) == b"onetwo"


VIOLATIONS = {
    "version": HEADER.pack(1, PING, 0, 0, 0),
    "type": frame(GO_AWAY + 1),
    "own_stream_id": frame(WINDOW_UPDATE, SYN, 2),
    "reused_stream_id": frame(WINDOW_UPDATE, SYN) * 2,
    "window": frame(DATA, SYN, 1, 1) + b"x" + frame(DATA, 0, 1, INITIAL_WINDOW_BYTES),
    "rapid_reset": frame(WINDOW_UPDATE, SYN | RST) * (MAX_STREAMS + 1),
}


@pytest.mark.parametrize("name", VIOLATIONS)
async def test_invalid_frame_closes_the_connection(nursery: trio.Nursery, sockets: Sockets, name: str) -> None:
    muxer = start(nursery, sockets[0])
    sockets[1].send(seal(VIOLATIONS[name]))
    await muxer.closed.wait()
    assert muxer.close_reason == "violation"


async def test_random_frames_never_raise_an_exception() -> None:
    choose = random.Random(1).choice
    for _ in range(300):
        ours, theirs = socket.socketpair()
        frames = [
            frame(choose(range(3)), choose([0, 0, SYN, ACK, FIN, RST, 15]), choose([1, 2, 3, 5]), choose([0, 0, 12]))
            for _ in range(20)
        ]
        with theirs:
            theirs.send(seal(b"".join(frames)))
        muxer = Muxer(NoiseSocket(ours, NullCipher()), False)
        # A handler can ban the peer in the middle of a read.
        muxer.open_stream().on_data = partial(muxer.abort, "banned")
        await muxer.run()
        assert ours.fileno() == -1


async def test_huge_window_of_a_peer_that_never_reads_leaves_data_in_the_queue(
    nursery: trio.Nursery, sockets: Sockets
) -> None:
    muxer = start(nursery, sockets[0])
    sockets[1].send(seal(frame(WINDOW_UPDATE, SYN, 1, 2**32 - 1)))
    stream = await muxer.accept_stream()
    stream.enqueue(bytes(100 * MAX_BODY_BYTES))
    muxer.flush()
    assert stream.queued_bytes == 99 * MAX_BODY_BYTES


async def test_reset_fails_a_blocked_write(nursery: trio.Nursery, sockets: Sockets) -> None:
    stream = start(nursery, sockets[0]).open_stream()
    sockets[1].send(seal(frame(WINDOW_UPDATE, RST, stream.id)))
    with pytest.raises(ConnectionLost):
        await stream.write(bytes(2 * INITIAL_WINDOW_BYTES))


async def test_ping_flood_is_throttled_and_its_unread_replies_are_bounded(
    nursery: trio.Nursery, sockets: Sockets, autojump_clock: MockClock
) -> None:
    muxer = start(nursery, sockets[0])
    sent = 0
    attacker = trio.SocketStream(trio.socket.from_stdlib_socket(sockets[1]))
    with suppress(trio.BrokenResourceError):
        while sent < 1_000_000:
            await attacker.send_all(seal(frame(PING, SYN, 0) * 5_000))
            sent += 5_000
    assert muxer.close_reason == "violation"
    assert sent < 2 * WORK_PER_SECOND * trio.current_time()  # The clock is virtual.


@pytest.mark.parametrize("is_alive", [True, False])
async def test_idle_connection_stays_open_only_if_the_peer_answers_pings(
    nursery: trio.Nursery, sockets: Sockets, is_alive: bool
) -> None:
    muxer = start(nursery, sockets[0])
    if is_alive:
        start(nursery, sockets[1], is_initiator=True)
    for _ in range(10):
        muxer.keep_alive(max_silent_intervals=2)
        await wait_all_tasks_blocked()
    assert muxer.close_reason == (None if is_alive else "silent")


async def test_message_counts_as_buffered_in_full_while_its_last_byte_is_unsent(
    nursery: trio.Nursery, sockets: Sockets
) -> None:
    sender = start(nursery, sockets[0], is_initiator=True)
    receiver = start(nursery, sockets[1])
    outgoing = sender.open_stream()
    outgoing.enqueue(bytes(INITIAL_WINDOW_BYTES + 1))
    sender.flush()
    incoming = await receiver.accept_stream()
    await incoming.wait_for_bytes(INITIAL_WINDOW_BYTES)
    assert (outgoing.queued_bytes, sender.buffered_bytes) == (1, INITIAL_WINDOW_BYTES + 1)
    await read_exactly(incoming, INITIAL_WINDOW_BYTES + 1)
    assert sender.buffered_bytes == 0
