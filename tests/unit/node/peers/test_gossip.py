"""Packing of items into gossip messages, and rejection of invalid messages."""

from dataclasses import replace
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from p2p.gossip_topic import GossipLimiter
from p2p.libp2p_network import Libp2pNetwork
from p2p.protocols import MAX_GOSSIP_BYTES, TopicName
from sequencer.node.peers.gossip import (
    CONFIRMATION_SECONDS,
    MAX_WAITING_BYTES,
    GossipBatcher,
    OtherDirectoryError,
    Recipients,
    check_gossiped_items,
    decode_gossip_message,
)
from sequencer.node.peers.verdict_gossip import VerdictGossip
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.committee import Committee, Validator
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE, MAX_ITEM_BYTES
from sequencer.protocol.primitives import QueueKey
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.p2p_cluster import make_config

TIME = bytes(8)


class Sink(Libp2pNetwork):
    """Records published messages."""

    def __init__(self) -> None:
        super().__init__(make_config(0, 1, {}))
        self.published: list[bytes] = []
        self.times: list[float] = []
        self.is_open = True
        self.recipients: frozenset[str] = frozenset()

    def list_gossip_recipients(self, topic: TopicName) -> frozenset[str]:
        return self.recipients

    async def publish(self, data: bytes, topic: TopicName = "items") -> bool:
        if self.is_open:
            self.published.append(data)
            self.times.append(trio.current_time())
        return self.is_open


async def drain(gossip: GossipBatcher | VerdictGossip) -> None:
    """Run the batcher until its queue is empty. Requires the autojump clock."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(gossip.run)
        with trio.move_on_after(60):
            await trio.sleep_forever()
        nursery.cancel_scope.cancel()


async def test_items_queued_together_share_a_message(autojump_clock: trio.testing.MockClock) -> None:
    sink = Sink()
    gossip = GossipBatcher(sink)
    items = tuple(b"item%d" % number for number in range(100))
    gossip.publish(items[:50])
    gossip.publish(items[50:])

    await drain(gossip)

    assert [decode_gossip_message(data).entries for data in sink.published] == [items]
    assert gossip.counters["gossip_items_published"] == 100
    assert gossip.get_queue_sizes() == {"gossip_items": 0, "gossip_items_bytes": 0, "gossip_items_unconfirmed_bytes": 0}


async def test_retransmission_with_a_later_timestamp_is_a_different_message(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Gossip deduplicates by content and would drop an identical message."""
    sink = Sink()
    gossip = GossipBatcher(sink)
    for now_ms in (1_000, 1_900, 2_000):
        monkeypatch.setattr("time.time_ns", Mock(return_value=now_ms * 1_000_000))
        gossip.publish([b"item"])
        await drain(gossip)
    assert sink.published[0] == sink.published[1] != sink.published[2]


async def test_large_items_are_split_across_messages_without_loss(autojump_clock: trio.testing.MockClock) -> None:
    sink = Sink()
    gossip = GossipBatcher(sink)
    items = tuple(bytes([number]) * 20_000 for number in range(10))
    gossip.publish(items)

    await drain(gossip)

    assert all(len(data) <= MAX_GOSSIP_BYTES for data in sink.published)
    assert tuple(item for data in sink.published for item in decode_gossip_message(data).entries) == items


async def test_items_that_exceed_the_queue_or_a_message_are_dropped() -> None:
    gossip = GossipBatcher(Sink())
    gossip.publish([number.to_bytes(10_000, "big") for number in range(500)])
    gossip.publish([bytes(MAX_GOSSIP_BYTES)])
    kept = MAX_WAITING_BYTES // 10_005
    assert gossip.counters["gossip_items_dropped"] == 500 - kept + 1


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        encode(()),
        encode((TIME,)),
        encode((b"short", b"x")),
        encode((TIME + bytes(23), b"x")),
        encode((TIME + bytes(31), b"x")),
        encode((TIME, "text")),
        encode((TIME, b"")),
        encode((TIME, 1)),
        encode(7),
        encode((TIME, b"x")) + b"\x00",
        bytes(MAX_GOSSIP_BYTES + 1),
    ],
)
def test_malformed_message_is_rejected(data: bytes) -> None:
    with pytest.raises(DecodeError):
        decode_gossip_message(data)


async def test_only_wanted_items_are_checked_and_the_first_invalid_one_ends_the_message() -> None:
    genesis = generate_network(DevnetConfig(1, "alpha", None)).genesis
    account = Account(bytes(32))
    builder = BundleBuilder(genesis).add_leg("alpha", account, [operation("set", "kv/a", 1)])
    good = sign_bundle(builder.build(account, 0, 1), (account,))
    bad = replace(good, signatures=(bytes(64),))
    screened = []

    def is_wanted(item: bytes) -> bool:
        screened.append(item)
        return item != b"unwanted"

    entries = (b"unwanted", good.item_bytes, good.item_bytes)
    assert await check_gossiped_items(entries, genesis.item_rules, is_wanted) == {good.item_bytes: good}
    with pytest.raises(DecodeError):
        await check_gossiped_items((bad.item_bytes, good.item_bytes), genesis.item_rules, is_wanted)
    assert screened == [b"unwanted", good.item_bytes, bad.item_bytes]


async def test_O7_item_of_the_maximum_size_is_gossiped(autojump_clock: trio.testing.MockClock) -> None:
    sink = Sink()
    items = (bytes(MAX_ITEM_BYTES),)
    gossip = GossipBatcher(sink)
    gossip.publish(items)
    await drain(gossip)
    assert [decode_gossip_message(data).entries for data in sink.published] == [items]


@pytest.mark.parametrize("directory", [b"", bytes(range(32))])
async def test_header_lists_the_reached_validators_and_leaves_room_for_the_largest_item(
    autojump_clock: trio.testing.MockClock, directory: bytes
) -> None:
    validators = tuple(Validator("", bytes(32), 1, open=f"peer{index}") for index in range(MAX_COMMITTEE_SIZE))
    committee = Committee(133, validators, bytes(32))
    sink = Sink()
    sink.recipients = frozenset({"seed", *(f"peer{index}" for index in range(1, 127))})
    gossip = GossipBatcher(sink, "items", Mock(return_value=Mock(directory_digest=directory)), lambda: committee)
    gossip.publish([bytes(MAX_ITEM_BYTES)])
    await drain(gossip)
    [data] = sink.published
    assert data[3:7] == bytes.fromhex("85007fff")
    assert decode_gossip_message(data, directory) == ((bytes(MAX_ITEM_BYTES),), Recipients(5, (0, 127)))


def test_origin_that_lacks_four_validators_lists_no_recipients() -> None:
    committee = Committee(0, tuple(Validator("", bytes(32), 1, open=name) for name in "abcde"), bytes(32))
    assert Recipients.select(committee, {"a", "b"}) == Recipients(0, (2, 3, 4))
    assert Recipients.select(committee, {"a"}) is None


def test_A50_message_of_another_directory_is_not_checked() -> None:
    digest = bytes(range(32))
    assert decode_gossip_message(encode((TIME + digest[:6], b"item")), digest) == ((b"item",), None)
    for header, own in ((TIME, digest), (TIME + digest[:6], b""), (TIME + bytes(6), digest)):
        with pytest.raises(OtherDirectoryError):
            decode_gossip_message(encode((header, b"item")), own)


@pytest.mark.parametrize(
    ("topic", "interval", "max_wait"),
    [("items", 0.1, 0), ("items", 0.001, 0.041), ("verdicts", 0.025, 0), ("verdicts", 0.001, 0.021)],
)
async def test_steady_entries_are_neither_lost_nor_queued_for_more_than_one_pause(
    autojump_clock: trio.testing.MockClock, topic: TopicName, interval: float, max_wait: float
) -> None:
    sink = Sink()
    gossip = GossipBatcher(sink, topic)
    queued_at = {}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(drain, gossip)
        for number in range(200):
            queued_at[b"%d" % number] = trio.current_time()
            gossip.publish([b"%d" % number])
            await trio.sleep(interval)
    for data, time in zip(sink.published, sink.times, strict=True):
        for entry in decode_gossip_message(data).entries:
            assert time - queued_at.pop(entry) <= max_wait
    assert not queued_at


async def test_sustained_large_messages_stay_within_the_rate_that_receivers_accept(
    autojump_clock: trio.testing.MockClock,
) -> None:
    sink = Sink()
    gossip = GossipBatcher(sink, "verdicts")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(drain, gossip)
        for second in range(20):
            gossip.publish([bytes([second, number]) * 30_000 for number in range(16)])
            await trio.sleep(1)
    limiter = GossipLimiter()
    assert len(sink.published) > 100
    assert all(limiter.admit("origin", len(data), time) for data, time in zip(sink.published, sink.times, strict=True))


def make_item(*nonce_keys: int, sequence: int, size: int) -> bytes:
    """Return an entry with `size` bytes of data, whose keys `list_nonce_keys` reads."""
    return encode((nonce_keys, sequence, bytes(size)))


def list_nonce_keys(item: bytes) -> list[QueueKey]:
    nonce_keys, _, _ = decode(item, tuple[tuple[int, ...], int, bytes], "item")
    return [(bytes(32), nonce_key) for nonce_key in nonce_keys]


def list_entries(sink: Sink) -> list[bytes]:
    return [entry for data in sink.published for entry in decode_gossip_message(data).entries]


async def test_small_bundle_overtakes_a_full_queue_of_large_ones_unless_it_shares_their_nonce_key(
    autojump_clock: trio.testing.MockClock,
) -> None:
    sink = Sink()
    gossip = GossipBatcher(sink, list_nonce_keys=list_nonce_keys)
    large = [make_item(0, sequence=sequence, size=65_500) for sequence in range(64)]
    successors = [make_item(0, 2, sequence=64, size=3_000), make_item(2, sequence=65, size=3_000)]
    independent = make_item(1, sequence=0, size=3_000)
    gossip.publish([*large, *successors, independent])
    await drain(gossip)
    assert list_entries(sink) == [large[0], independent, *large[1:], *successors]
    assert sink.times[1] == sink.times[0]


async def test_flood_of_small_bundles_neither_starves_large_ones_nor_exceeds_the_rate_of_receivers(
    autojump_clock: trio.testing.MockClock,
) -> None:
    sink = Sink()
    gossip = GossipBatcher(sink, list_nonce_keys=list_nonce_keys)
    large = [make_item(0, sequence=sequence, size=60_000) for sequence in range(8)]
    gossip.publish(large)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(gossip.run)
        for step in range(300):
            gossip.publish([make_item(key, sequence=step, size=3_500) for key in range(1, 16)])
            await trio.sleep(0.05)
        nursery.cancel_scope.cancel()
    assert set(large) <= set(list_entries(sink))
    limiter = GossipLimiter()
    assert all(limiter.admit("origin", len(data), time) for data, time in zip(sink.published, sink.times, strict=True))


async def test_retransmission_of_a_queued_entry_is_not_sent_twice(autojump_clock: trio.testing.MockClock) -> None:
    sink = Sink()
    gossip = GossipBatcher(sink)
    gossip.publish([b"item"])
    gossip.publish([b"item"])
    await drain(gossip)
    assert list_entries(sink) == [b"item"]


async def test_entries_on_a_slow_link_are_repeated_only_some_time_after_their_arrival(
    autojump_clock: trio.testing.MockClock,
) -> None:
    class SlowSink(Sink):
        """Delivers 100 kB per second to the peers."""

        idle_at = 0.0

        async def publish(self, data: bytes, topic: TopicName = "items") -> bool:
            self.idle_at = max(self.idle_at, trio.current_time()) + len(data) / 100_000
            return await super().publish(data, topic)

        async def confirm_gossip(self, topic: TopicName) -> bool:
            await trio.sleep_until(self.idle_at)
            return True

    sink = SlowSink()
    gossip = GossipBatcher(sink)
    items = [bytes([number]) * 60_000 for number in range(16)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(drain, gossip)
        for second in range(len(items)):
            gossip.publish(items[second:])  # Each second, a block orders one of them.
            await trio.sleep(1)
            assert sink.idle_at < trio.current_time() + 4
        await trio.sleep(CONFIRMATION_SECONDS)
        gossip.publish(items[-1:])
    assert list_entries(sink) == [*items, items[-1]]
