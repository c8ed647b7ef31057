"""Lookups while a name server is slow, and connections to a name with several addresses."""

import socket
from collections.abc import Iterator
from unittest.mock import AsyncMock

import pytest
import trio
from trio.testing import MockClock

from p2p import host_names
from p2p.host_names import NEXT_ADDRESS_SECONDS, connect_first, look_up
from tests.support.name_server import NAME, NameServer, run_name_server
from tests.support.waiting import wait_until

NEVER = 300.0
"""A delay that only `released` ends."""


@pytest.fixture
def names() -> Iterator[NameServer]:
    with run_name_server() as server:
        yield server


async def test_hanging_lookups_share_one_thread_and_leave_other_names_free(names: NameServer) -> None:
    names.delay_seconds = NEVER
    async with trio.open_nursery() as nursery:
        for _ in range(50):
            nursery.start_soon(look_up, NAME)
        await wait_until(lambda: names.lookups)
        assert "127.0.0.1" in await look_up("localhost")
        assert (names.lookups, trio.to_thread.current_default_thread_limiter().borrowed_tokens) == (1, 0)
        names.released.set()


async def test_answer_that_comes_after_its_caller_has_left_serves_the_next_one(
    names: NameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_names, "LOOKUP_SECONDS", 0.05)
    names.delay_seconds = NEVER
    while not names.lookups:
        with pytest.raises(OSError, match=r"lookup .* timed out"):
            await look_up(NAME)
    names.released.set()
    await wait_until(lambda: host_names._get_name(NAME, 0)._answer.addresses)
    names.released.clear()
    assert await look_up(NAME) == ("127.0.0.1",)

    monkeypatch.setattr(host_names, "MAX_ANSWER_AGE_SECONDS", 0)
    with pytest.raises(OSError, match=r"lookup .* timed out"):
        await look_up(NAME)


async def test_prompt_answer_replaces_the_previous_one(names: NameServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_names, "PATIENCE_SECONDS", NEVER)
    assert await look_up(NAME) == ("127.0.0.1",)
    names.addresses = ["::1", "::2", "127.0.0.2", "127.0.0.3"]
    assert await look_up(NAME) == ("::1", "127.0.0.2", "::2", "127.0.0.3")
    names.addresses = []
    with pytest.raises(socket.gaierror):
        await look_up(NAME)


async def test_silent_and_refusing_addresses_do_not_prevent_a_connection(autojump_clock: MockClock) -> None:
    stream = AsyncMock()

    async def connect(address: str) -> AsyncMock:
        if address == "silent":
            await trio.sleep_forever()
        if address != "working":
            raise OSError(address)
        return stream

    assert await connect_first(["silent", "refusing", "working"], connect) is stream
    assert (trio.current_time(), stream.aclose.called) == (NEXT_ADDRESS_SECONDS, False)
    with pytest.raises(OSError, match="first"):
        await connect_first(["first", "second"], connect)


async def test_stream_that_opens_too_late_is_closed(autojump_clock: MockClock) -> None:
    streams = {"late": AsyncMock(), "early": AsyncMock()}
    opened = trio.Event()

    async def connect(address: str) -> AsyncMock:
        with trio.CancelScope(shield=True):
            if address == "late":
                await opened.wait()
        opened.set()
        return streams[address]

    assert await connect_first(list(streams), connect) is streams["early"]
    assert [stream.aclose.called for stream in streams.values()] == [True, False]
