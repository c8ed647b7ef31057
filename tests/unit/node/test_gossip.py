"""Items travel in packed envelopes; what is no envelope marks its origin."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio
import trio.testing

from p2p.memory import MemoryHub, MemoryNetwork
from p2p.network import LocalHost, NetworkConfig
from p2p.protocols import MAX_GOSSIP_BYTES, TopicName
from sequencer.codec import encode
from sequencer.devnet.network import DevnetConfig, generate_network
from sequencer.errors import DecodeError
from sequencer.node.gossip import MAX_WAITING_BYTES, GossipBatcher, decode_envelope, make_item_validator
from sequencer.node.verdict_gossip import VerdictGossip
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle

TIME = bytes(8)


class Sink(MemoryNetwork):
    """Remembers what is published."""

    def __init__(self) -> None:
        hub = MemoryHub()
        host = LocalHost(bytes(32), "/memory")
        super().__init__(hub, NetworkConfig("sink", bytes(8), host, None, None, ()))
        self.published: list[bytes] = []
        self.is_open = True

    def publish(self, data: bytes, topic: TopicName = "items") -> bool:
        if self.is_open:
            self.published.append(data)
        return self.is_open


async def drain(gossip: GossipBatcher | VerdictGossip) -> None:
    """Let the gossip send until nothing waits; needs the autojump clock."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(gossip.run)
        with trio.move_on_after(60):
            await trio.sleep_forever()
        nursery.cancel_scope.cancel()


async def test_items_of_one_interval_share_an_envelope(autojump_clock: trio.testing.MockClock) -> None:
    """Never one message per item."""
    sink = Sink()
    gossip = GossipBatcher(sink)
    items = tuple(b"item%d" % number for number in range(100))
    gossip.publish(items[:50])
    gossip.publish(items[50:])

    await drain(gossip)

    assert [decode_envelope(data) for data in sink.published] == [items]
    assert gossip.counters["gossip_items_published"] == 100


async def test_item_that_is_said_again_is_another_message(autojump_clock: trio.testing.MockClock) -> None:
    """The network carries no content twice, and who was not there the first time would never hear it."""
    sink = Sink()
    now = iter((1, 1, 2))
    gossip = GossipBatcher(sink, get_time=lambda: next(now))
    for _ in range(3):
        gossip.publish([b"item"])
        await drain(gossip)
    assert sink.published[0] == sink.published[1] != sink.published[2]


async def test_large_items_are_split_over_envelopes_within_the_limit(autojump_clock: trio.testing.MockClock) -> None:
    """Every envelope fits, and no item is lost or doubled."""
    sink = Sink()
    gossip = GossipBatcher(sink)
    items = tuple(bytes([number]) * 20_000 for number in range(10))
    gossip.publish(items)

    await drain(gossip)

    assert all(len(data) <= MAX_GOSSIP_BYTES for data in sink.published)
    assert tuple(item for data in sink.published for item in decode_envelope(data)) == items


async def test_items_beyond_the_bound_are_dropped_and_counted() -> None:
    """Gossip is a second way: when it is full it forgets, by name."""
    gossip = GossipBatcher(Sink())
    gossip.publish([bytes(10_000)] * 200)
    gossip.publish([bytes(MAX_GOSSIP_BYTES)])
    kept = MAX_WAITING_BYTES // 10_005
    assert gossip.counters["gossip_items_dropped"] == 200 - kept + 1


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        encode(()),
        encode((TIME,)),
        encode((b"short", b"x")),
        encode((TIME, "text")),
        encode((TIME, b"")),
        encode((TIME, 1)),
        encode(7),
        encode((TIME, b"x")) + b"\x00",
        bytes(MAX_GOSSIP_BYTES + 1),
    ],
)
def test_bytes_that_are_no_envelope_mark_their_origin(data: bytes) -> None:
    """Nothing of a bad envelope reaches the replica."""
    sink = Sink()
    gossip = GossipBatcher(sink)
    assert gossip.unpack("stranger", data) == ()
    assert sink.strikes["stranger"] == 1
    with pytest.raises(DecodeError):
        decode_envelope(data)


def test_items_that_nobody_takes_in_mark_their_origin() -> None:
    """Checking a whole envelope of made-up signatures takes a hundred times as long as one of them."""
    genesis = generate_network(DevnetConfig(1, "alpha", None, None)).genesis
    account = Account(bytes(32))
    builder = BundleBuilder(genesis).add_leg("alpha", account, [operation("set", "kv/a", 1)])
    good = sign_bundle(builder.build(account, 0, 1), (account,))
    bad = replace(good, signatures=(bytes(64),))
    sink = Sink()
    gossip = GossipBatcher(sink, is_sound=make_item_validator(genesis.item_rules))

    taken = [gossip.unpack("stranger", encode((TIME, item))) for item in (good.item_bytes, bad.item_bytes, b"no item")]

    assert taken == [(good.item_bytes,), (), ()]
    assert sink.strikes["stranger"] == 2
