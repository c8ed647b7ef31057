"""Connections by name and from either side, and the diagnosis of failed dials."""

from __future__ import annotations

import socket
import threading
from dataclasses import replace

import pytest
import trio

from p2p.network import PeerUp
from p2p.sockets import IsolatedResolver
from tests.support.p2p_cluster import CHANNELS, make_config, run_node
from tests.support.waiting import wait_until


@pytest.mark.parametrize("mover", [0, 1])
async def test_validators_connect_if_only_one_knows_the_other_by_name(mover: int) -> None:
    async with run_node(make_config(1 - mover, 2, {})) as stayed:
        listening = stayed.network.get_listen_addresses()
        named = {channel: listening[channel].replace("/ip4/127.0.0.1", "/dns/localhost") for channel in CHANNELS}
        async with run_node(make_config(mover, 2, {1 - mover: named})):
            await stayed.wait_for_event(PeerUp(f"node{mover}"))


async def test_unreachable_address_is_reported_once_per_host() -> None:
    reports: list[tuple[str, ...]] = []
    async with run_node(
        replace(make_config(0, 2, {}), log_warning=lambda event, **fields: reports.append(tuple(fields.values())))
    ) as node:
        await wait_until(lambda: len(reports) >= len(CHANNELS))
        await node.wait_for_count("dial_failed", node.count("dial_failed") + len(CHANNELS))
    assert [report[0] for report in reports] == ["node1"] * len(CHANNELS)


async def test_hanging_lookups_leave_the_shared_threads_and_other_names_free(monkeypatch: pytest.MonkeyPatch) -> None:
    resolver, release = IsolatedResolver(), threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *_: host == "fast" or release.wait(20))
    async with trio.open_nursery() as nursery:
        for _ in range(50):
            nursery.start_soon(resolver.getaddrinfo, "slow", 1)
        assert await resolver.getaddrinfo("fast", 1)
        borrowed = trio.to_thread.current_default_thread_limiter().borrowed_tokens
        release.set()
    assert borrowed == 0
