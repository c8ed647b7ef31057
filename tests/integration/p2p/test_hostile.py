"""Bytes that libp2p does not expect end the connection that brought them, and nothing else."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest
import trio
from libp2p.abc import INetStream
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.crypto.keys import KeyPair
from libp2p.custom_types import TProtocol
from libp2p.exceptions import BaseLibp2pError
from libp2p.peer.envelope import seal_record
from libp2p.peer.id import ID
from libp2p.peer.peer_record import PeerRecord
from libp2p.pubsub.pb import rpc_pb2
from libp2p.pubsub.validators import PUBSUB_SIGNING_PREFIX
from libp2p.utils.varint import encode_uvarint, encode_varint_prefixed, read_varint_prefixed_bytes
from multiaddr import Multiaddr
from trio.testing import wait_all_tasks_blocked

from p2p import gossip
from p2p.connection import Connection, ConnectionLost
from p2p.gossip_router import MAX_PACKET_PARTS
from p2p.network import GossipArrived, PeerUp
from p2p.protocols import (
    GOSSIP_FORWARDER_BURST_BYTES,
    GOSSIP_MESSAGE_COST_BYTES,
    GOSSIP_ORIGIN_BURST_BYTES,
    get_gossip_topic,
    get_protocol_id,
)
from tests.support.p2p_cluster import (
    NETWORK_ID,
    SEEDS,
    TIMEOUT_SECONDS,
    RunningNetwork,
    get_peer,
    run_cluster,
    run_raw_host,
)
from tests.support.waiting import wait_until

FOLLOW = get_protocol_id("open", NETWORK_ID)
TOPIC = get_gossip_topic("items", NETWORK_ID)
MESHSUB = "/meshsub/1.1.0"
STRANGER_SEED = bytes([77]) * 32
RANDOM = random.Random(7)


def encode_packet(**fields: Any) -> bytes:
    """Return one gossip packet as it stands on the wire."""
    return encode_varint_prefixed(rpc_pb2.RPC(**fields).SerializeToString())


def create_message(**fields: bytes) -> bytes:
    message = rpc_pb2.Message(topicIDs=[TOPIC], data=b"x", seqno=b"1", **fields)
    return encode_packet(publish=[message])


def sign_message(topics: list[str], seqno: bytes, data: bytes, seed: bytes = bytes([78]) * 32) -> rpc_pb2.Message:
    """Return a message that is signed as it should be."""
    key = create_new_key_pair(seed)
    origin = ID.from_pubkey(key.public_key).to_bytes()
    message = rpc_pb2.Message(topicIDs=topics, data=data, seqno=seqno, from_id=origin)
    message.signature = key.private_key.sign(PUBSUB_SIGNING_PREFIX.encode() + message.SerializeToString())
    message.key = key.public_key.serialize()
    return message


def create_signed(*fields: Any) -> bytes:
    """Return a packet with one such message."""
    return encode_packet(publish=[sign_message(*fields)])


def create_record(key: KeyPair, address: str) -> bytes:
    """Return what a peer signs about where it listens."""
    record = PeerRecord(ID.from_pubkey(key.public_key), [Multiaddr(address)])
    return seal_record(record, key.private_key).marshal_envelope()


def create_recommendation(address: str) -> bytes:
    """Return a PRUNE that says where a peer of a made-up key listens."""
    key = create_new_key_pair(bytes([78]) * 32)
    record = create_record(key, address)
    peer = rpc_pb2.PeerInfo(peerID=ID.from_pubkey(key.public_key).to_bytes(), signedPeerRecord=record)
    control = rpc_pb2.ControlMessage(prune=[rpc_pb2.ControlPrune(topicID=TOPIC, peers=[peer])])
    return encode_packet(control=control)


GOSSIP = {
    "no_protobuf": encode_varint_prefixed(b"\xff" * 50),
    "random": encode_varint_prefixed(RANDOM.randbytes(200)),
    "endless_length": b"\xff" * 64,
    "too_long": b"\xff\xff\xff\xff\x0f",
    "no_signature": create_message(from_id=b"\x00\x24" + bytes(36)),
    "broken_key": create_message(from_id=b"\x12\x20" + bytes(32), key=b"\xff" * 10, signature=b"s"),
    "unknown_key": create_message(from_id=b"\x12\x20" + bytes(32), key=b"\x08\x63\x12\x01x", signature=b"s"),
    "broken_origin": create_message(from_id=b"", key=b"", signature=b"s"),
    "bad_control": encode_varint_prefixed(
        rpc_pb2.RPC(
            control=rpc_pb2.ControlMessage(
                ihave=[rpc_pb2.ControlIHave(topicID="?", messageIDs=[b"x"])],
                iwant=[rpc_pb2.ControlIWant(messageIDs=[b"x"])],
                graft=[rpc_pb2.ControlGraft(topicID="?")],
                prune=[rpc_pb2.ControlPrune(topicID="?")],
            )
        ).SerializeToString()
    ),
}


@asynccontextmanager
async def survive() -> AsyncIterator[RunningNetwork]:
    """Give a node with a peer; afterwards both must still talk and gossip."""
    async with run_cluster(2) as (first, second):
        yield first
        assert second.network.send("node0", "votes", b"still here")
        assert b"still here" in await first.wait_for_messages(1)
        assert PeerUp("node1") not in first.log[1:]


@asynccontextmanager
async def write_and_stay(node: RunningNetwork, data: bytes, protocol: str | None = MESHSUB) -> AsyncIterator[None]:
    """Open a stream as a stranger, with or without negotiating, and write `data` to it.

    The stranger stays while the context lasts: what a node has not read of a peer that left, it may never read.
    """
    written, left = trio.Event(), trio.Event()

    async def serve(connection: Connection) -> bool:
        with suppress(ConnectionLost, BaseLibp2pError):
            stream = await connection.open_stream(protocol) if protocol else await connection._conn.new_stream()
            await stream.write(data)
        written.set()
        await left.wait()
        return True

    async with run_raw_host(STRANGER_SEED, FOLLOW) as host, trio.open_nursery() as nursery:
        nursery.start_soon(host.dial, get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)
        with trio.fail_after(TIMEOUT_SECONDS):
            await written.wait()
        yield
        left.set()


async def write_and_leave(node: RunningNetwork, data: bytes, protocol: str | None = MESHSUB) -> None:
    """Write what may leave no trace to wait for; leave when the node is idle, or after a second."""
    async with write_and_stay(node, data, protocol):
        with trio.move_on_after(1):
            await wait_all_tasks_blocked(0.02)


async def wait_for_malformed(node: RunningNetwork) -> None:
    """Return when a malformed message has come, and so all that was sent before it."""
    await node.wait_for_count("gossip_malformed")


@pytest.mark.parametrize("name", GOSSIP)
async def test_hostile_gossip_harms_nobody(name: str) -> None:
    """A packet or message that its parser does not like is dropped; the node goes on."""
    async with survive() as node:
        await write_and_leave(node, GOSSIP[name])


async def test_addresses_that_a_stranger_tells_are_not_kept() -> None:
    """They come with any gossip packet and fill it if they like; libp2p keeps those of a thousand peers for hours."""
    async with survive() as node:
        key = create_new_key_pair(STRANGER_SEED)
        record = create_record(key, "/ip4/127.0.0.1/tcp/9")
        async with write_and_stay(node, encode_packet(senderRecord=record) + GOSSIP["broken_key"]):
            await wait_for_malformed(node)
        store = node.network._hosts["open"].libp2p_host.get_peerstore()
        assert store.get_peer_record(ID.from_pubkey(key.public_key)) is None


async def test_stranger_that_pushes_what_it_is_is_not_heard() -> None:
    """Its addresses and protocols would be kept like those in gossip packets."""
    refused = trio.Event()

    async def serve(connection: Connection) -> bool:
        with pytest.raises(ConnectionLost, match="not supported"):
            await connection.open_stream("/ipfs/id/push/1.0.0")
        refused.set()
        return True

    async with survive() as node, run_raw_host(STRANGER_SEED, FOLLOW) as host:
        assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)
        assert refused.is_set()


@pytest.mark.parametrize(("topics", "seqno"), [([TOPIC, "another"], b"1"), ([TOPIC], bytes(2_000))])
async def test_message_with_more_than_its_data_is_not_heard(topics: list[str], seqno: bytes) -> None:
    """No budget counts further topics or a long number, and every node would keep them and hand them on."""
    async with survive() as node:
        async with write_and_stay(node, create_signed(topics, seqno, b"fat") + create_signed([TOPIC], b"2", b"lean")):
            log = await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))
        assert [event.data for event in log if isinstance(event, GossipArrived)] == [b"lean"]


async def test_flood_of_items_through_one_peer_leaves_room_for_verdicts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Strangers' items reach a node through honest peers, whose votes must not be dropped with them."""
    monkeypatch.setattr(gossip, "GOSSIP_FORWARDER_BURST_BYTES", 1 << 20)  # 128 messages, each of which is verified
    monkeypatch.setattr(gossip, "GOSSIP_FORWARDER_BYTES_PER_SECOND", 1)
    async with run_cluster(2, is_verdict_message=lambda _: True) as (node, _):
        item = rpc_pb2.Message(topicIDs=[TOPIC], data=b"x", from_id=b"\x00\x24" + bytes(36))
        votes = sign_message([get_gossip_topic("verdicts", NETWORK_ID)], b"1", bytes(60_000))
        async with write_and_stay(node, encode_packet(publish=[item] * 150)):
            await node.wait_for_count("gossip_forwarder_over_budget")
        async with write_and_stay(node, encode_packet(publish=[votes])):
            await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))


async def test_message_that_was_refused_of_one_origin_is_heard_of_another() -> None:
    """Who is banned or over its budget could else hide what others publish, by copying it."""
    async with survive() as node:
        node.network.ban(str(ID.from_pubkey(create_new_key_pair(bytes([78]) * 32).public_key)), 60.0)
        copies = [create_signed([TOPIC], b"1", b"copied", seed) for seed in (bytes([78]) * 32, bytes([79]) * 32)]
        async with write_and_stay(node, copies[0]):
            await node.wait_for_count("items_refused")
        async with write_and_stay(node, copies[1]):
            await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))


async def test_who_subscribes_again_and_again_is_told_recent_messages_once() -> None:
    """Whoever is new to a topic is told them all; a hundred bytes would else make a node send megabytes."""
    off, on = [
        encode_packet(subscriptions=[rpc_pb2.RPC.SubOpts(subscribe=is_on, topicid=TOPIC)]) for is_on in (False, True)
    ]
    told: list[bytes] = []

    async def listen(stream: INetStream) -> None:
        with suppress(BaseLibp2pError):
            while True:
                packet = rpc_pb2.RPC.FromString(await read_varint_prefixed_bytes(stream))
                told.extend(message.data for message in packet.publish)

    async def serve(connection: Connection) -> bool:
        gossip = await connection.open_stream(MESHSUB)
        await gossip.write(on)
        await wait_until(lambda: b"recent" in told)
        await gossip.write((off + on) * 50 + GOSSIP["broken_key"])
        await wait_for_malformed(node)
        assert node.network.publish(b"newest")
        await wait_until(lambda: b"newest" in told)
        return True

    async with survive() as node, run_raw_host(STRANGER_SEED, FOLLOW) as host:
        host.libp2p_host.set_stream_handler(TProtocol(MESHSUB), listen)
        assert node.network.publish(b"recent")
        with trio.fail_after(TIMEOUT_SECONDS):
            assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)
        assert told.count(b"recent") <= 2


async def test_flood_of_gossip_is_dropped_before_its_signatures_are_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of 5,120 messages with a broken key, just those within the budget of their peer are found to have one."""
    monkeypatch.setattr(gossip, "GOSSIP_FORWARDER_BYTES_PER_SECOND", 0)  # else a slow machine hears more
    heard = GOSSIP_FORWARDER_BURST_BYTES // (GOSSIP_MESSAGE_COST_BYTES + 1)
    message = rpc_pb2.Message(topicIDs=[TOPIC], data=b"x", from_id=bytes(34), key=b"\xff" * 10, signature=b"s")
    async with survive() as node, write_and_stay(node, encode_packet(publish=[message] * MAX_PACKET_PARTS) * 10):
        await node.wait_for_count("gossip_forwarder_over_budget", 10 * MAX_PACKET_PARTS - heard)
        await node.wait_for_count("gossip_malformed", heard)
        assert node.count("gossip_malformed") == heard


@pytest.mark.parametrize("name", ["iwant", "idontwant", "publish", "subscriptions"])
async def test_packet_of_too_many_parts_ends_its_connection(name: str) -> None:
    """libp2p would go through half a million of them before a vote is read."""
    async with survive() as node:
        part = b"\x12\x00" if name != "idontwant" else b"\x2a\x00"  # an empty one, as it stands in its list
        parts = part * (MAX_PACKET_PARTS + 1)
        if name == "subscriptions":
            parts = b"\x0a\x00" * (MAX_PACKET_PARTS + 1)
        packet = parts if name in ("publish", "subscriptions") else b"\x1a" + encode_uvarint(len(parts)) + parts
        async with write_and_stay(node, encode_varint_prefixed(packet)):
            await node.wait_for_count("gossip_connections_renewed")
            await wait_until(lambda: len(node.network._hosts["open"].connections) == 1)  # that of its honest peer


async def test_packet_of_several_messages_is_heard() -> None:
    """Other implementations answer so when many are asked for at once."""
    messages = [sign_message([TOPIC], number.to_bytes(8, "big"), bytes(60_000) + b"%d" % number) for number in range(5)]
    async with survive() as node, write_and_stay(node, encode_packet(publish=messages)):
        await node.wait_for_count("items_received", len(messages))


async def test_peer_that_begins_packets_on_many_streams_is_read_on_two() -> None:
    """Each holds memory until its packet is whole."""
    async with survive() as node:

        async def serve(connection: Connection) -> bool:
            for _ in range(5):
                with suppress(ConnectionLost):
                    await (await connection.open_stream(MESHSUB)).write(encode_uvarint(1_000) + bytes(999))
            await node.wait_for_count("gossip_streams_refused")
            return True

        async with run_raw_host(STRANGER_SEED, FOLLOW) as host:
            with trio.fail_after(TIMEOUT_SECONDS):
                assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)


async def test_nothing_is_kept_for_a_subscriber_that_took_no_stream_and_left() -> None:
    """libp2p forgets only peers that it could greet; a stranger may come under any number of keys."""
    async with survive() as node:
        assert node.network._gossip is not None
        router = node.network._gossip._router

        async def serve(connection: Connection) -> bool:
            subscription = rpc_pb2.RPC.SubOpts(subscribe=True, topicid=TOPIC)
            await (await connection.open_stream(MESHSUB)).write(encode_packet(subscriptions=[subscription]))
            while not router._pending_messages:
                node.network.publish(b"%d" % RANDOM.getrandbits(64))
                with trio.move_on_after(0.02):
                    await wait_until(lambda: router._pending_messages)
            return True

        async with run_raw_host(STRANGER_SEED, FOLLOW) as host:
            with trio.fail_after(TIMEOUT_SECONDS):
                assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)
                await wait_until(lambda: not any(router._pending_messages.values()))


async def test_old_messages_said_again_do_not_use_up_what_their_origin_may_say() -> None:
    """Anybody can record them, and they are signed."""
    old = [sign_message([TOPIC], bytes(7) + b"1", b"old %d" % number, SEEDS["open"][1]) for number in range(400)]
    async with run_cluster(2) as (node, origin):
        assert origin.network.publish(b"first")
        await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))
        async with write_and_stay(node, encode_packet(publish=old)):
            await node.wait_for_count("items_over_budget")
        left_bytes, _ = node.network._topics["items"]._budget._buckets[get_peer(1, "open").peer_id]
        assert left_bytes > GOSSIP_ORIGIN_BURST_BYTES // 2


async def test_peers_that_a_stranger_recommends_are_not_dialed() -> None:
    """A PRUNE may name peers to go to instead; whoever sends one would choose whom every node connects to."""
    async with survive() as node, trio.open_nursery() as nursery:
        [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
        victim: list[trio.SocketStream] = []

        async def accept(stream: trio.SocketStream) -> None:
            victim.append(stream)
            await stream.aclose()

        nursery.start_soon(trio.serve_listeners, accept, [listener])
        prune = create_recommendation(f"/ip4/127.0.0.1/tcp/{listener.socket.getsockname()[1]}")
        async with write_and_stay(node, prune + GOSSIP["broken_key"]):
            await wait_for_malformed(node)
        assert victim == []
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("data", [b"\x04\xff\xfe\xfd\n", b"\xff" * 20, b"GET / HTTP/1.1\r\n\r\n", bytes(100)])
async def test_hostile_negotiation_harms_nobody(data: bytes) -> None:
    """Text that is no UTF-8, endless lengths and other protocols end the stream; the node goes on."""
    async with survive() as node:
        await write_and_leave(node, data, None)


@pytest.mark.parametrize("protocol", ["/ipfs/id/1.0.0", "/ipfs/id/push/1.0.0", "/ipfs/ping/1.0.0"])
async def test_hostile_bytes_to_the_protocols_of_libp2p_harm_nobody(protocol: str) -> None:
    """What libp2p serves by itself is guarded too."""
    async with survive() as node:
        await write_and_leave(node, RANDOM.randbytes(300), protocol)


@pytest.mark.parametrize("data", [b"", b"\x13/multistream/1.0.0\n", bytes(64), b"\xff" * 64, RANDOM.randbytes(500)])
async def test_hostile_handshake_harms_nobody(data: bytes) -> None:
    """A socket that sends anything but a handshake is closed and counted."""
    async with survive() as node:
        port = int(node.network.get_listen_addresses()["votes"].rsplit("/", 1)[1])
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        await stream.send_all(data)
        await stream.send_eof()
        with trio.fail_after(TIMEOUT_SECONDS), suppress(trio.BrokenResourceError):
            while await stream.receive_some():
                pass
        await stream.aclose()
