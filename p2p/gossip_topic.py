"""The byte rates and counters of one gossip topic.

The `items` topic carries transactions, and `verdicts` carries executor votes. Each has its own rates, so a flood on one
cannot exhaust those of the other.
"""

from collections import Counter

import trio

from p2p.network import NetworkConfig
from p2p.protocols import (
    GOSSIP_MESSAGE_COST_BYTES,
    GOSSIP_ORIGIN_BURST_BYTES,
    GOSSIP_ORIGIN_BYTES_PER_SECOND,
    MAX_GOSSIP_ORIGINS,
    TopicName,
    get_gossip_topic,
)
from p2p.rate_limit import RateLimiter


def is_subscribed(config: NetworkConfig, topic: TopicName) -> bool:
    """Return whether a node with this configuration subscribes to the topic and publishes on it."""
    if topic == "items":
        return config.is_gossip_enabled
    return config.is_verdict_gossip_enabled


def make_topics(config: NetworkConfig, counters: Counter[str]) -> dict[TopicName, Topic]:
    """Create the topics that the configuration enables."""
    names: tuple[TopicName, ...] = ("items", "verdicts")
    return {name: Topic(name, config.genesis_hash, counters) for name in names if is_subscribed(config, name)}


class GossipLimiter(RateLimiter):
    """A byte rate per peer id, with a fixed charge per message so that small messages are limited too."""

    def __init__(self, rate: int = GOSSIP_ORIGIN_BYTES_PER_SECOND, burst: int = GOSSIP_ORIGIN_BURST_BYTES) -> None:
        super().__init__(rate, burst, MAX_GOSSIP_ORIGINS)

    def admit(self, peer_id: str, size: int, now: float) -> bool:
        """Charge for a message of `size` bytes, or return False if it exceeds the peer's budget."""
        return self.acquire(peer_id, size + GOSSIP_MESSAGE_COST_BYTES, now) == 0


class Topic:
    """A topic's id, and its byte rate per origin (the peer that signed a message)."""

    def __init__(self, name: TopicName, genesis_hash: bytes, counters: Counter[str]) -> None:
        self.id = get_gossip_topic(name, genesis_hash)
        """The gossipsub topic id."""
        self.name = name
        self._counters = counters
        self._budget = GossipLimiter()

    def count(self, event: str) -> None:
        """Increment a counter, prefixed with the topic's name."""
        self._counters[f"{self.name}_{event}"] += 1

    def is_within_budget(self, origin: str, data: bytes) -> bool:
        """Charge the origin for a message, or return False if the message exceeds its budget."""
        if self._budget.admit(origin, len(data), trio.current_time()):
            return True
        self.count("over_budget")
        return False
