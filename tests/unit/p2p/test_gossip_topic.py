"""Byte rates of gossip topics."""

from collections import Counter

import pytest
from trio.testing import MockClock

from p2p.gossip_topic import GossipLimiter, Topic, make_topics
from p2p.network import LocalHost, NetworkConfig
from p2p.protocols import GOSSIP_MESSAGE_COST_BYTES, GOSSIP_ORIGIN_BURST_BYTES, MAX_GOSSIP_BYTES


@pytest.fixture
def counters() -> Counter[str]:
    return Counter()


@pytest.fixture
def topics(counters: Counter[str]) -> tuple[Topic, Topic]:
    host = LocalHost(bytes(32), "/memory")
    config = NetworkConfig("x", bytes(8), host, None, None, (), is_verdict_gossip_enabled=True)
    by_name = make_topics(config, counters)
    return by_name["items"], by_name["verdicts"]


def test_message_costs_its_size_plus_a_fixed_charge() -> None:
    cost = GOSSIP_MESSAGE_COST_BYTES + 100
    limiter = GossipLimiter(rate=cost, burst=2 * cost)
    assert [limiter.admit("x", 100, 0.0) for _ in range(3)] == [True, True, False]
    assert limiter.admit("y", 100, 0.0)
    assert limiter.admit("x", 100, 1.0)


async def test_item_flood_does_not_use_the_verdict_budget(
    topics: tuple[Topic, Topic], counters: Counter[str], autojump_clock: MockClock
) -> None:
    items, verdicts = topics
    data = bytes(MAX_GOSSIP_BYTES)
    admitted = sum(items.is_within_budget("origin", data) for _ in range(64))
    assert admitted * MAX_GOSSIP_BYTES <= GOSSIP_ORIGIN_BURST_BYTES
    assert counters == {"items_over_budget": 64 - admitted}
    assert verdicts.is_within_budget("origin", data)
    autojump_clock.jump(1)
    assert items.is_within_budget("origin", data)
