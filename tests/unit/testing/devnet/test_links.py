"""Network faults change when bytes arrive, and never their order or content. These tests use a virtual clock."""

import random
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

import pytest
import trio
from trio.testing import MockClock

from p2p.errors import ConnectionLost, ProtocolViolation
from p2p.noise_socket import MAX_UNSENT_BYTES, MessageSocket
from sequencer.testing.devnet.fault_types import Fault, NodeFaults, get_node_faults
from sequencer.testing.devnet.faults.links import (
    IN_FLIGHT_BYTES,
    MAX_HELD_WRITES,
    READ_AHEAD_BYTES,
    RETRANSMISSION_SECONDS,
    Interface,
)


@dataclass
class RecordingSocket:
    is_blocked: bool = False
    buffered_bytes: int = 0
    data: bytes = b""
    times: list[float] = field(default_factory=list)
    unread: deque[bytes] = field(default_factory=deque)
    """What the peer has sent before it closed the connection."""

    def send(self, plaintext: bytes) -> None:
        self.data += plaintext
        self.times.append(trio.current_time())

    async def run_writer(self, on_unblocked: Callable[[], None]) -> None:
        await trio.Event().wait()

    async def wait_readable(self) -> None:
        await trio.lowlevel.checkpoint()

    def receive(self, on_plaintext: Callable[[bytes], None]) -> int:
        if not self.unread:
            raise ConnectionLost("read: the peer has closed the connection")
        message = self.unread.popleft()
        on_plaintext(message)
        return len(message)

    def close(self) -> None:
        raise NotImplementedError


def connect(nursery: trio.Nursery, interface: Interface, peer_id: str = "a") -> tuple[MessageSocket, RecordingSocket]:
    wire = RecordingSocket()
    link = interface.wrap_socket(peer_id, wire)
    nursery.start_soon(link.run_writer, lambda: None)
    return link, wire


def start_reading(nursery: trio.Nursery, link: MessageSocket) -> RecordingSocket:
    """Read a link until it ends, and return the record of what arrives."""
    received = RecordingSocket()

    async def read() -> None:
        with suppress(ConnectionLost):
            while True:
                link.receive(received.send)
                await link.wait_readable()

    nursery.start_soon(read)
    return received


def make_interface(*faults: Fault) -> Interface:
    """Return the interface of the node c, whose peers are a user's node a and an ordinary node b."""
    return Interface(get_node_faults("c", faults, {name: [name] for name in "abc"}, user_nodes=["a"]))


async def test_delay_applies_to_each_write_without_adding_up(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    link, wire = connect(nursery, Interface(NodeFaults(delay_seconds=2)))
    for data in (b"a", b"b", b"c"):
        link.send(data)
        await trio.sleep(0.5)
    await trio.sleep(10)
    assert (wire.data, wire.times) == (b"abc", [2, 2.5, 3])


async def test_connections_share_the_bandwidth(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    interface = Interface(NodeFaults(bytes_per_second=1_000))
    data = random.Random(0).randbytes(1_000)
    connections = [connect(nursery, interface, peer_id) for peer_id in "ab"]
    for link, _ in connections:
        link.send(data)
    await trio.sleep(10)
    for _, wire in connections:
        assert wire.data == data
        assert wire.times[-1] == pytest.approx(2, abs=0.07)


async def test_small_and_large_messages_share_the_downlink_equally_while_the_uplink_is_full(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    interface = Interface(NodeFaults(bytes_per_second=1_000))
    data = random.Random(0).randbytes(1_000)
    records = []
    for size in (1, 1_000):
        link, wire = connect(nursery, interface)
        link.send(data)
        wire.unread.extend(data[start : start + size] for start in range(0, len(data), size))
        records.append(start_reading(nursery, link))
    await trio.sleep(10)
    assert [len(received.times) for received in records] == [1_000, 1]
    for received in records:
        assert received.data == data
        assert received.times[-1] == pytest.approx(2, abs=0.1)


async def test_slow_downlink_leaves_data_in_the_socket_until_healed(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    interface = Interface(NodeFaults(bytes_per_second=1_000))
    link, wire = connect(nursery, interface)
    messages = [bytes([number]) * (READ_AHEAD_BYTES // 4) for number in range(20)]
    wire.unread.extend(messages)
    received = start_reading(nursery, link)
    await trio.sleep(1)
    assert len(wire.unread) >= 15
    interface.update(NodeFaults())
    await trio.sleep(1)
    assert received.data == b"".join(messages)


@pytest.mark.parametrize(("own_rate", "seconds"), [(0, 2), (1_000, 2), (250, 4)])
async def test_link_to_a_users_node_has_the_lower_of_both_bandwidths_in_each_direction(
    nursery: trio.Nursery, autojump_clock: MockClock, own_rate: int, seconds: int
) -> None:
    interface = make_interface(
        Fault("bandwidth", ("a",), bytes_per_second=1_000),  # Each of its two peers gets half.
        Fault("bandwidth", ("c",), bytes_per_second=own_rate),
    )
    link, wire = connect(nursery, interface)
    link.send(bytes(1_000))
    wire.unread.append(bytes(1_000))
    received = start_reading(nursery, link)
    await trio.sleep(10)
    assert wire.times == received.times == [pytest.approx(seconds, abs=0.05)]


@pytest.mark.parametrize(("peer_id", "outbound", "inbound"), [("a", 3, 4), ("b", 1, 0)])
async def test_delay_of_a_link_adds_to_that_of_its_sender_and_affects_no_other_link(
    nursery: trio.Nursery, autojump_clock: MockClock, peer_id: str, outbound: int, inbound: int
) -> None:
    interface = make_interface(
        Fault("delay", ("c",), milliseconds=1_000),
        Fault("delay", ("c",), milliseconds=2_000, to="a"),
        Fault("delay", ("a",), milliseconds=4_000, to="c"),
        Fault("delay", ("a",), milliseconds=8_000, to="b"),
    )
    link, wire = connect(nursery, interface, peer_id)
    link.send(b"1")
    wire.unread.append(b"2")
    received = start_reading(nursery, link)
    await trio.sleep(20)
    assert (wire.times, received.times) == ([outbound], [inbound])


async def test_lost_segments_arrive_late_and_in_order(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    link, wire = connect(nursery, Interface(NodeFaults(loss=0.25), random.Random(1)))
    for number in range(200):
        link.send(bytes([number]))
        await trio.sleep(100)
    delays = [round(time % 100 / RETRANSMISSION_SECONDS) for time in wire.times]
    assert wire.data == bytes(range(200))
    assert {0, 1, 3} <= set(delays) <= {2**losses - 1 for losses in range(9)}
    assert 35 <= sum(map(bool, delays)) <= 65


async def test_partition_holds_one_peers_data_until_healed(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    interface = Interface(NodeFaults(frozenset({"a"})))
    (blocked, blocked_wire), (other, other_wire) = (connect(nursery, interface, peer_id) for peer_id in "ab")
    blocked.send(b"1")
    other.send(b"1")
    await trio.sleep(100)
    assert (blocked_wire.data, other_wire.data) == (b"", b"1")
    interface.update(NodeFaults())
    blocked.send(b"2")
    await trio.sleep(1)
    assert (blocked_wire.data, blocked_wire.times) == (b"12", [100, 100])


@pytest.mark.parametrize("size", [1, 65_536])
async def test_held_data_causes_backpressure_and_is_bounded(nursery: trio.Nursery, size: int) -> None:
    link, _ = connect(nursery, Interface(NodeFaults(frozenset({"a"}))))

    def send(count: int) -> None:
        for _ in range(count):
            link.send(bytes(size))

    count = min(MAX_HELD_WRITES, MAX_UNSENT_BYTES // size)
    send(count)
    assert link.is_blocked
    with pytest.raises(ProtocolViolation):
        send(count + IN_FLIGHT_BYTES // 65_536 + 1)


@pytest.mark.parametrize("rate", [0, 10**6])
async def test_delayed_link_holds_a_whole_window_unless_its_bandwidth_is_limited(
    nursery: trio.Nursery, rate: int
) -> None:
    link, _ = connect(nursery, Interface(NodeFaults(delay_seconds=0.3, bytes_per_second=rate)))
    link.send(bytes(4 << 20))
    assert link.is_blocked == bool(rate)


@pytest.mark.parametrize(
    ("one_way", "expected"), [(False, ["C", "C", "AB", ""]), (True, ["C", "C", "", ""])], ids=["two_way", "one_way"]
)
def test_partition_blocks_only_the_named_directions(one_way: bool, expected: list[str]) -> None:
    fault = Fault("partition", ("a", "b", "c"), (("a", "b"), ("c",)), one_way)
    peer_ids = {name: [name.upper()] for name in "abcd"}
    unreachable = [get_node_faults(name, [fault], peer_ids).unreachable_peer_ids for name in "abcd"]
    assert unreachable == [frozenset(each) for each in expected]
