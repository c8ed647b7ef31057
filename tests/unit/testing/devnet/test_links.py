"""Network faults change when bytes arrive, and never their order or content. These tests use a virtual clock."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass, field

import pytest
import trio
from trio.testing import MockClock

from p2p.errors import ProtocolViolation
from p2p.noise_socket import MAX_UNSENT_BYTES, MessageSocket
from sequencer.testing.devnet.fault_types import Fault, NodeFaults, get_node_faults
from sequencer.testing.devnet.faults.links import MAX_HELD_WRITES, RETRANSMISSION_SECONDS, Interface


@dataclass
class RecordingSocket:
    is_blocked: bool = False
    buffered_bytes: int = 0
    data: bytes = b""
    times: list[float] = field(default_factory=list)

    def send(self, plaintext: bytes) -> None:
        self.data += plaintext
        self.times.append(trio.current_time())

    async def run_writer(self, on_unblocked: Callable[[], None]) -> None:
        await trio.Event().wait()

    async def wait_readable(self) -> None:
        raise NotImplementedError

    def receive(self, on_plaintext: Callable[[bytes], None]) -> int:
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


def connect(nursery: trio.Nursery, interface: Interface, peer_id: str = "a") -> tuple[MessageSocket, RecordingSocket]:
    wire = RecordingSocket()
    link = interface.wrap_socket(peer_id, wire)
    nursery.start_soon(link.run_writer, lambda: None)
    return link, wire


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
        assert wire.times[-1] == pytest.approx(2, abs=0.03)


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
        send(count + 1)


@pytest.mark.parametrize(
    ("one_way", "expected"), [(False, ["C", "C", "AB", ""]), (True, ["C", "C", "", ""])], ids=["two_way", "one_way"]
)
def test_partition_blocks_only_the_named_directions(one_way: bool, expected: list[str]) -> None:
    fault = Fault("partition", ("a", "b", "c"), (("a", "b"), ("c",)), one_way)
    peer_ids = {name: [name.upper()] for name in "abcd"}
    unreachable = [get_node_faults(name, [fault], peer_ids).unreachable_peer_ids for name in "abcd"]
    assert unreachable == [frozenset(each) for each in expected]
