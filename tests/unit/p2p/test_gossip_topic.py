"""A topic bounds what waits and what each origin publishes, and shares nothing with another topic."""

from __future__ import annotations

from collections import Counter

import pytest
from trio.testing import MockClock

from p2p.gossip_topic import Topic, make_topics
from p2p.network import GossipArrived, LocalHost, NetworkConfig
from p2p.protocols import GOSSIP_ORIGIN_BURST_BYTES, MAX_GOSSIP_BYTES, MAX_GOSSIP_INBOX


@pytest.fixture
def counters() -> Counter[str]:
    return Counter()


@pytest.fixture
def topics(counters: Counter[str]) -> tuple[Topic, Topic]:
    host = LocalHost(bytes(32), "/memory")
    configuration = NetworkConfig("x", bytes(8), host, None, None, (), validate_verdicts=bool)
    made = make_topics(configuration, counters)
    return made["items"], made["verdicts"]


async def test_flood_of_items_leaves_room_for_verdicts(
    topics: tuple[Topic, Topic], counters: Counter[str], autojump_clock: MockClock
) -> None:
    """Who has used up its budget on one topic still has the other's, and gets it back with time."""
    items, verdicts = topics
    data = bytes(MAX_GOSSIP_BYTES)
    taken = sum(items.is_within_budget("origin", data) for _ in range(64))
    assert taken * MAX_GOSSIP_BYTES <= GOSSIP_ORIGIN_BURST_BYTES
    assert counters == {"items_over_budget": 64 - taken}
    assert verdicts.is_within_budget("origin", data)
    autojump_clock.jump(1)
    assert items.is_within_budget("origin", data)


async def test_full_inbox_drops_the_newest_of_its_topic_only(
    topics: tuple[Topic, Topic], counters: Counter[str]
) -> None:
    """What waits is delivered in order."""
    items, verdicts = topics
    for number in range(MAX_GOSSIP_INBOX + 1):
        items.deliver("origin", b"%d" % number)
    verdicts.deliver("origin", b"vote")
    assert counters == {"items_received": MAX_GOSSIP_INBOX, "items_inbox_full": 1, "verdicts_received": 1}
    assert await items.next_incoming() == GossipArrived("origin", b"0", "items")
    assert await verdicts.next_incoming() == GossipArrived("origin", b"vote", "verdicts")


async def test_content_is_judged_where_the_topic_has_a_judge(
    topics: tuple[Topic, Topic], counters: Counter[str]
) -> None:
    """Items are judged behind, by the node."""
    items, verdicts = topics
    assert items.is_valid(b"")
    assert not verdicts.is_valid(b"")
    assert counters == {"verdicts_invalid": 1}
