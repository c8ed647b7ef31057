"""The relay includes deliveries in rank order and gossips those that validators cannot prove."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import pytest

from sequencer.ordering.mempool.mempool import AddToLane
from sequencer.ordering.mempool.ranking import compute_rank
from sequencer.protocol.items.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer.protocol.items.leaves import MerklePath
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Digest, Instant, RollupId
from sequencer.replica.relays import message_relay
from sequencer.replica.relays.message_relay import (
    DELIVERY_HEIGHTS_PER_RANK,
    REGOSSIP_HEIGHTS,
    RETRY_HEIGHTS,
    MessageRelay,
)
from sequencer.replica.relays.ranked_inclusion import HEIGHTS_PER_RANK, RankedInclusion
from tests.support.core.committee import at, name_digest

SIZE = 4
MAX_LAG = 32
EMBEDDED, EXTERNAL, DESTINATION = 1, 2, 3
PATH = MerklePath(0, 1, ())


def make_message(name: str = "message", source: int = EMBEDDED) -> CrossRollupMessage:
    return CrossRollupMessage(
        source, DESTINATION, "USD", name_digest("from"), name_digest("to"), 5, name_digest(name), 0, 0
    )


class FakeOutboxes:
    """Outboxes whose messages, latest root height and still-valid root heights the test controls."""

    def __init__(self, *messages: CrossRollupMessage) -> None:
        self.height = 10
        self.messages = {message.id: message for message in messages}
        self.root_height: int | None = 10
        self.valid_roots = {10}
        self.delivered: set[Digest] = set()
        self.proofs_made = 0
        self.in_flight = 1_024
        self.reserve = 10**6

    def get_undelivered(self) -> Mapping[RollupId, Sequence[Digest]]:
        sources = dict.fromkeys(message.source for message in self.messages.values())
        return {
            source: [found for found, message in self.messages.items() if message.source == source]
            for source in sources
        }

    def prove_message(self, source: RollupId, message_id: Digest) -> MessageDelivery | None:
        self.proofs_made += 1
        return None if self.root_height is None else MessageDelivery(self.messages[message_id], self.root_height, PATH)

    def check_delivery(self, delivery: MessageDelivery) -> Rejection | None:
        if delivery.message.id in self.delivered:
            return Rejection(Reason.DELIVERED, "item")
        return None if delivery.height in self.valid_roots else Rejection(Reason.NO_PROOF, "item")

    def get_in_flight(self, source: RollupId) -> int:
        return self.in_flight

    def get_reserve(self, source: RollupId, asset: str) -> int:
        return self.reserve


class RelayHarness:
    """A relay with an unbounded lane."""

    def __init__(self, outboxes: FakeOutboxes, index: int | None = 0) -> None:
        self.outboxes = outboxes
        self.lane: list[bytes] = []
        inclusion = RankedInclusion(index, SIZE, None if index is None else self.add)
        self.relay = MessageRelay(outboxes, (EXTERNAL,), inclusion, MAX_LAG)
        self.published: list[bytes] = []

    def add(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        self.lane.append(item)
        return True

    def execute(self, count: int = 1, lag: int = 0) -> None:
        """Execute `count` blocks and poll the relay after each."""
        for _ in range(count):
            self.outboxes.height += 1
            self.relay.on_executed()
            for publication in self.relay.poll(lag, at(0)):
                self.published.extend(publication.items)

    def drain_published(self) -> list[bytes]:
        published, self.published = self.published, []
        return published


def find_index(rank: int, message: CrossRollupMessage) -> int:
    return next(index for index in range(SIZE) if compute_rank(message.id, index, SIZE) == rank)


def test_A19_first_rank_includes_a_delivery_once_a_root_proves_it() -> None:
    message = make_message()
    node = RelayHarness(FakeOutboxes(message), find_index(0, message))
    node.outboxes.root_height = None
    node.execute()
    assert node.lane == []
    node.outboxes.root_height = 10
    node.execute(3)
    assert node.lane == [MessageDelivery(message, 10, PATH).item_bytes]


def test_A19_second_rank_waits_its_turn_and_skips_delivered_messages() -> None:
    message, arrived = make_message(), make_message("arrived")
    node = RelayHarness(FakeOutboxes(message, arrived), find_index(1, message))
    node.execute(HEIGHTS_PER_RANK)
    assert MessageDelivery(message, 10, PATH).item_bytes not in node.lane
    del node.outboxes.messages[arrived.id]
    node.lane.clear()
    node.execute(HEIGHTS_PER_RANK * SIZE)
    assert node.lane == [MessageDelivery(message, 10, PATH).item_bytes]


def test_A19_proof_is_rebuilt_only_when_its_root_expires() -> None:
    message = make_message()
    node = RelayHarness(FakeOutboxes(message), find_index(0, message))
    node.outboxes.root_height, node.outboxes.valid_roots = 12, {10, 12}
    node.execute(3)
    assert node.outboxes.proofs_made == 1
    node.outboxes.root_height, node.outboxes.valid_roots = 20, {20}
    node.execute()
    assert node.outboxes.proofs_made == 2
    assert node.lane == [MessageDelivery(message, height, PATH).item_bytes for height in (12, 20)]


def test_A19_delivery_is_retried_until_the_message_is_delivered() -> None:
    message = make_message()
    node = RelayHarness(FakeOutboxes(message), find_index(0, message))
    node.execute(3 * RETRY_HEIGHTS)
    assert len(node.lane) in (3, 4)
    node.outboxes.messages.clear()
    before = len(node.lane)
    node.execute(2 * RETRY_HEIGHTS)
    assert len(node.lane) == before


@pytest.mark.parametrize("size", [4, 12, 25, 100])
def test_A19_every_rank_eventually_gets_a_turn(size: int) -> None:
    message = make_message()
    for rank in range(0, size, max(1, size // 8)):
        index = next(index for index in range(size) if compute_rank(message.id, index, size) == rank)
        outboxes, lane = FakeOutboxes(message), list[bytes]()
        inclusion = RankedInclusion(index, size, _make_lane(lane), DELIVERY_HEIGHTS_PER_RANK)
        relay = MessageRelay(outboxes, (EXTERNAL,), inclusion, MAX_LAG)
        for _ in range((size // 8 + 2) * RETRY_HEIGHTS):
            outboxes.height += 1
            relay.on_executed()
            relay.poll(0, at(0))
        assert lane, f"rank {rank} of {size}"


def _make_lane(lane: list[bytes]) -> AddToLane:
    def add(item_id: Digest, item: bytes, now: Instant) -> bool:
        lane.append(item)
        return True

    return add


def test_A19_node_without_a_lane_periodically_gossips_only_external_deliveries() -> None:
    external = make_message("external", EXTERNAL)
    node = RelayHarness(FakeOutboxes(make_message(), external), index=None)
    node.execute()
    assert node.drain_published() == [MessageDelivery(external, 10, PATH).item_bytes]
    assert node.outboxes.proofs_made == 1
    node.execute(REGOSSIP_HEIGHTS - 1)
    assert node.drain_published() == []
    node.execute()
    assert node.drain_published() == [MessageDelivery(external, 10, PATH).item_bytes]


def test_A19_gossiped_delivery_is_included_and_then_pruned_without_being_republished() -> None:
    message = make_message("external", EXTERNAL)
    node = RelayHarness(FakeOutboxes(), find_index(0, message))
    node.relay.on_gossiped([MessageDelivery(message, 10, PATH), Rejection(Reason.MALFORMED, "item")])
    node.execute(2)
    assert node.lane == [MessageDelivery(message, 10, PATH).item_bytes]
    assert node.drain_published() == []
    node.outboxes.delivered.add(message.id)
    node.execute()
    assert node.relay.get_bounds()["deliveries_gossiped"][0] == 0


def test_A19_unproven_or_already_delivered_gossip_is_ignored() -> None:
    message, arrived = make_message("external", EXTERNAL), make_message("arrived", EXTERNAL)
    node = RelayHarness(FakeOutboxes(), find_index(0, message))
    node.outboxes.delivered.add(arrived.id)
    node.relay.on_gossiped([MessageDelivery(message, 9, PATH), MessageDelivery(arrived, 10, PATH)])
    node.execute(2 * SIZE * HEIGHTS_PER_RANK)
    assert (node.lane, node.relay.counters.gossiped) == ([], 0)


def test_A19_second_proof_of_a_message_is_ignored_while_the_first_is_valid() -> None:
    message = make_message("external", EXTERNAL)
    node = RelayHarness(FakeOutboxes(), find_index(0, message))
    node.outboxes.valid_roots = {10, 11}
    node.relay.on_gossiped([MessageDelivery(message, 10, PATH), MessageDelivery(message, 11, PATH)])
    node.execute(2)
    node.relay.on_gossiped([MessageDelivery(message, 11, PATH)])
    node.execute(2)
    assert node.lane == [MessageDelivery(message, 10, PATH).item_bytes]
    node.outboxes.valid_roots = {11}
    node.execute()
    node.relay.on_gossiped([MessageDelivery(message, 11, PATH)])
    node.execute()
    assert node.lane == [MessageDelivery(message, height, PATH).item_bytes for height in (10, 11)]


def test_gossip_beyond_the_limit_is_dropped_and_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(message_relay, "MAX_GOSSIPED_DELIVERIES", 2)
    node = RelayHarness(FakeOutboxes())
    messages = [make_message(name, EXTERNAL) for name in ("first", "second", "third", "first")]
    node.relay.on_gossiped([MessageDelivery(message, 10, PATH) for message in messages])
    assert node.relay.get_bounds() == {"deliveries_gossiped": (2, 2)}
    assert (node.relay.counters.gossiped, node.relay.counters.gossiped_dropped) == (2, 1)


def test_A19_gossip_is_limited_to_the_sources_messages_in_flight() -> None:
    """Byzantine executors could otherwise fill this lane with deliveries that count as spam."""
    node = RelayHarness(FakeOutboxes())
    node.outboxes.in_flight = 3
    node.relay.on_gossiped([MessageDelivery(make_message(str(number), EXTERNAL), 10, PATH) for number in range(9)])
    assert (node.relay.counters.gossiped, node.relay.counters.gossiped_dropped) == (3, 6)


def test_A24_gossip_is_limited_to_the_sources_reserve() -> None:
    node = RelayHarness(FakeOutboxes())
    node.outboxes.reserve = 15
    for names in ("ab", "cde"):
        node.relay.on_gossiped([MessageDelivery(make_message(name, EXTERNAL), 10, PATH) for name in names])
    assert (node.relay.counters.gossiped, node.relay.counters.gossiped_dropped) == (3, 2)


def test_A19_flood_from_one_source_leaves_capacity_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(message_relay, "MAX_GOSSIPED_DELIVERIES", 4)
    relay = MessageRelay(FakeOutboxes(), (EXTERNAL, DESTINATION + 1), RankedInclusion(0, SIZE, None), MAX_LAG)
    relay.on_gossiped([MessageDelivery(make_message(str(number), EXTERNAL), 10, PATH) for number in range(9)])
    relay.on_gossiped([MessageDelivery(make_message("honest", DESTINATION + 1), 10, PATH)])
    assert (relay.counters.gossiped, relay.counters.gossiped_dropped) == (3, 7)


def test_oldest_messages_are_relayed_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(message_relay, "MAX_RELAYED_PER_SOURCE", 2)
    messages = [make_message(name, EXTERNAL) for name in ("first", "second", "third")]
    node = RelayHarness(FakeOutboxes(*messages), index=None)
    node.execute()
    assert node.drain_published() == [MessageDelivery(message, 10, PATH).item_bytes for message in messages[:2]]
    del node.outboxes.messages[messages[0].id]
    node.execute()
    assert node.drain_published() == [MessageDelivery(messages[2], 10, PATH).item_bytes]


def test_lagging_node_relays_nothing_until_it_catches_up() -> None:
    message = make_message()
    node = RelayHarness(FakeOutboxes(message), find_index(0, message))
    node.execute(3, lag=MAX_LAG + 1)
    assert node.lane == []
    assert node.relay.poll(MAX_LAG, at(0)) == []
    assert node.lane == [MessageDelivery(message, 10, PATH).item_bytes]
