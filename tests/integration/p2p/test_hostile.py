"""Malformed and abusive input from an untrusted peer must not disturb a node's other connections."""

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
from p2p.connection import PeerConnection
from p2p.errors import ConnectionLost
from p2p.limits import PeerLimits
from p2p.network import GossipArrived, PeerUp
from p2p.protocols import (
    GOSSIP_FORWARDER_BURST_BYTES,
    GOSSIP_MESSAGE_COST_BYTES,
    GOSSIP_ORIGIN_BURST_BYTES,
    get_gossip_topic,
)
from p2p.py_libp2p.gossipsub import MAX_PACKET_PARTS
from p2p.py_libp2p.handshake import MAX_HANDSHAKE_BYTES, MAX_PROTOCOL_NAME_BYTES, NEGOTIATION_SECONDS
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

TOPIC = get_gossip_topic("items", NETWORK_ID)
VERDICT_TOPIC = get_gossip_topic("verdicts", NETWORK_ID)
MESHSUB = "/meshsub/1.1.0"
UNTRUSTED_SEED = bytes([77]) * 32
WHOLE_CORE = PeerLimits(cpu_share=1, cpu_share_per_address=1, cpu_share_per_peer=1)
"""Lets a test reach the limits that lie behind the CPU budget."""
RANDOM = random.Random(7)


def encode_packet(**fields: Any) -> bytes:
    """Return a length-prefixed gossipsub packet."""
    return encode_varint_prefixed(rpc_pb2.RPC(**fields).SerializeToString())


def create_message(**fields: bytes) -> bytes:
    message = rpc_pb2.Message(topicIDs=[TOPIC], data=b"x", seqno=b"1", **fields)
    return encode_packet(publish=[message])


def sign_message(topics: list[str], seqno: bytes, data: bytes, seed: bytes = bytes([78]) * 32) -> rpc_pb2.Message:
    key = create_new_key_pair(seed)
    origin = ID.from_pubkey(key.public_key).to_bytes()
    message = rpc_pb2.Message(topicIDs=topics, data=data, seqno=seqno, from_id=origin)
    message.signature = key.private_key.sign(PUBSUB_SIGNING_PREFIX.encode() + message.SerializeToString())
    message.key = key.public_key.serialize()
    return message


def create_signed(*fields: Any) -> bytes:
    """Return a packet with one correctly signed message."""
    return encode_packet(publish=[sign_message(*fields)])


def create_record(key: KeyPair, address: str) -> bytes:
    """Return a signed peer record that advertises `address`."""
    record = PeerRecord(ID.from_pubkey(key.public_key), [Multiaddr(address)])
    return seal_record(record, key.private_key).marshal_envelope()


def create_recommendation(address: str) -> bytes:
    """Return a PRUNE whose peer exchange recommends a peer at `address`."""
    key = create_new_key_pair(bytes([78]) * 32)
    record = create_record(key, address)
    peer = rpc_pb2.PeerInfo(peerID=ID.from_pubkey(key.public_key).to_bytes(), signedPeerRecord=record)
    control = rpc_pb2.ControlMessage(prune=[rpc_pb2.ControlPrune(topicID=TOPIC, peers=[peer])])
    return encode_packet(control=control)


MALFORMED_PACKETS = {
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
async def run_target() -> AsyncIterator[RunningNetwork]:
    """Yield a node to attack, then check that its connection to an honest peer works and was never reset."""
    async with run_cluster(2, limits=WHOLE_CORE) as (first, second):
        yield first
        assert second.network.send("node0", "votes", b"still here")
        assert b"still here" in await first.wait_for_messages(1)
        assert PeerUp("node1") not in first.log[1:]


@asynccontextmanager
async def send_raw(
    node: RunningNetwork, data: bytes, protocol: str | None = MESHSUB, seed: bytes = UNTRUSTED_SEED
) -> AsyncIterator[None]:
    """Connect as an untrusted peer, write `data` to a stream, and stay connected so that the node reads it.

    If `protocol` is None, the stream skips protocol negotiation.
    """
    written = trio.Event()
    done = trio.Event()

    async def serve(connection: PeerConnection) -> bool:
        with suppress(ConnectionLost):
            stream = await connection.open_stream(protocol) if protocol else connection.muxer.open_stream()
            await stream.write(data)
        written.set()
        await done.wait()
        return True

    async with run_raw_host(seed, "open") as host, trio.open_nursery() as nursery:
        nursery.start_soon(host.dial, get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)
        with trio.fail_after(TIMEOUT_SECONDS):
            await written.wait()
        yield
        done.set()


async def send_raw_and_disconnect(node: RunningNetwork, data: bytes, protocol: str | None = MESHSUB) -> None:
    """Write data that has no observable effect, and disconnect once the node is idle or after one second."""
    async with send_raw(node, data, protocol):
        with trio.move_on_after(1):
            await wait_all_tasks_blocked(0.02)


async def wait_for_malformed(node: RunningNetwork) -> None:
    """Wait for a malformed sentinel message, which shows that all earlier data has been read."""
    await node.wait_for_count("gossip_malformed")


@pytest.mark.parametrize("name", MALFORMED_PACKETS)
async def test_malformed_gossip_does_not_disturb_the_node(name: str) -> None:
    async with run_target() as node:
        await send_raw_and_disconnect(node, MALFORMED_PACKETS[name])


async def test_advertised_peer_record_is_not_stored() -> None:
    """libp2p would store large records of up to a thousand peers for hours."""
    async with run_target() as node:
        key = create_new_key_pair(UNTRUSTED_SEED)
        record = create_record(key, "/ip4/127.0.0.1/tcp/9")
        async with send_raw(node, encode_packet(senderRecord=record) + MALFORMED_PACKETS["broken_key"]):
            await wait_for_malformed(node)
        store = node.network._hosts["open"].libp2p._host.get_peerstore()
        assert store.get_peer_record(ID.from_pubkey(key.public_key)) is None


async def test_identify_push_is_not_supported() -> None:
    rejected = trio.Event()

    async def serve(connection: PeerConnection) -> bool:
        with pytest.raises(ConnectionLost, match="not supported"):
            await connection.open_stream("/ipfs/id/push/1.0.0")
        rejected.set()
        return True

    async with run_target() as node, run_raw_host(UNTRUSTED_SEED, "open") as host:
        assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)
        assert rejected.is_set()


@pytest.mark.parametrize(("topics", "seqno"), [([TOPIC, "another"], b"1"), ([TOPIC], bytes(2_000))])
async def test_message_with_extra_topics_or_oversized_metadata_is_ignored(topics: list[str], seqno: bytes) -> None:
    """Rate limits count only the payload."""
    async with run_target() as node:
        async with send_raw(node, create_signed(topics, seqno, b"fat") + create_signed([TOPIC], b"2", b"lean")):
            log = await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))
        assert [event.data for event in log if isinstance(event, GossipArrived)] == [b"lean"]


async def test_item_flood_does_not_use_the_forwarder_budget_for_verdicts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Honest peers forward floods, and their verdicts must still get through."""
    monkeypatch.setattr(gossip, "GOSSIP_FORWARDER_BURST_BYTES", 1 << 20)  # 128 messages, each of which is verified
    monkeypatch.setattr(gossip, "GOSSIP_FORWARDER_BYTES_PER_SECOND", 1)
    async with run_cluster(2, is_verdict_gossip_enabled=True, limits=WHOLE_CORE) as (node, _):
        item = rpc_pb2.Message(topicIDs=[TOPIC], data=b"x", from_id=b"\x00\x24" + bytes(36))
        votes = sign_message([VERDICT_TOPIC], b"1", bytes(60_000))
        async with send_raw(node, encode_packet(publish=[item] * 150)):
            await node.wait_for_count("gossip_forwarder_over_budget")
        async with send_raw(node, encode_packet(publish=[votes])):
            await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))


async def test_content_rejected_from_one_origin_is_accepted_from_another() -> None:
    """Otherwise a banned peer could censor a message by publishing a copy first."""
    async with run_target() as node:
        node.network.ban(str(ID.from_pubkey(create_new_key_pair(bytes([78]) * 32).public_key)), 60.0)
        copies = [create_signed([TOPIC], b"1", b"copied", seed) for seed in (bytes([78]) * 32, bytes([79]) * 32)]
        async with send_raw(node, copies[0]):
            await node.wait_for_count("items_rejected")
        async with send_raw(node, copies[1]):
            await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))


async def test_resubscribing_does_not_resend_recent_messages() -> None:
    """They are only offered. Otherwise a hundred bytes could make the node send megabytes."""
    off, on = [
        encode_packet(subscriptions=[rpc_pb2.RPC.SubOpts(subscribe=is_on, topicid=TOPIC)]) for is_on in (False, True)
    ]
    received: list[bytes] = []
    offers: list[rpc_pb2.ControlIHave] = []

    async def listen(stream: INetStream) -> None:
        with suppress(BaseLibp2pError):
            while True:
                packet = rpc_pb2.RPC.FromString(await read_varint_prefixed_bytes(stream))
                offers.extend(packet.control.ihave)
                received.extend(message.data for message in packet.publish)

    async def serve(connection: PeerConnection) -> bool:
        gossip = await connection.open_stream(MESHSUB)
        await gossip.write(on)
        await wait_until(lambda: offers)
        await gossip.write(encode_packet(control=rpc_pb2.ControlMessage(graft=[rpc_pb2.ControlGraft(topicID=TOPIC)])))
        await gossip.write((off + on) * 50 + MALFORMED_PACKETS["broken_key"])
        await wait_for_malformed(node)
        assert await node.network.publish(b"newest")
        await wait_until(lambda: b"newest" in received)
        return True

    async with run_target() as node, run_raw_host(UNTRUSTED_SEED, "open") as host:
        host.libp2p._host.set_stream_handler(TProtocol(MESHSUB), listen)
        assert await node.network.publish(b"recent")
        with trio.fail_after(TIMEOUT_SECONDS):
            assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)
        assert received == [b"newest"]


async def test_gossip_over_the_forwarder_budget_is_dropped_before_signature_checks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(gossip, "GOSSIP_FORWARDER_BYTES_PER_SECOND", 1)  # Makes the count independent of timing.
    admitted = GOSSIP_FORWARDER_BURST_BYTES // (GOSSIP_MESSAGE_COST_BYTES + 1)
    message = rpc_pb2.Message(topicIDs=[TOPIC], data=b"x", from_id=bytes(34), key=b"\xff" * 10, signature=b"s")
    async with run_target() as node, send_raw(node, encode_packet(publish=[message] * MAX_PACKET_PARTS) * 10):
        await node.wait_for_count("gossip_forwarder_over_budget", 10 * MAX_PACKET_PARTS - admitted)
        await node.wait_for_count("gossip_malformed", admitted)
        assert node.count("gossip_malformed") == admitted


@pytest.mark.parametrize("name", ["iwant", "idontwant", "publish", "subscriptions"])
async def test_packet_with_too_many_parts_closes_the_connection(name: str) -> None:
    """libp2p would process half a million parts without yielding."""
    async with run_target() as node:
        part = b"\x12\x00" if name != "idontwant" else b"\x2a\x00"  # One empty protobuf entry.
        parts = part * (MAX_PACKET_PARTS + 1)
        if name == "subscriptions":
            parts = b"\x0a\x00" * (MAX_PACKET_PARTS + 1)
        packet = parts if name in ("publish", "subscriptions") else b"\x1a" + encode_uvarint(len(parts)) + parts
        async with send_raw(node, encode_varint_prefixed(packet)):
            await node.wait_for_count("gossip_connections_reset")
            await wait_until(lambda: len(node.network._hosts["open"].connections) == 1)  # Only the honest peer remains.


async def test_packet_with_several_messages_is_accepted() -> None:
    """Other implementations answer IWANT in this way."""
    messages = [sign_message([TOPIC], number.to_bytes(8, "big"), bytes(60_000) + b"%d" % number) for number in range(5)]
    async with run_target() as node, send_raw(node, encode_packet(publish=messages)):
        await node.wait_for_count("items_received", len(messages))


async def test_gossip_streams_per_peer_are_limited() -> None:
    async with run_target() as node:

        async def serve(connection: PeerConnection) -> bool:
            for _ in range(5):
                with suppress(ConnectionLost):
                    await (await connection.open_stream(MESHSUB)).write(encode_uvarint(1_000) + bytes(999))
            await node.wait_for_count("gossip_streams_rejected")
            return True

        async with run_raw_host(UNTRUSTED_SEED, "open") as host:
            with trio.fail_after(TIMEOUT_SECONDS):
                assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)


async def test_subscriber_that_never_accepts_a_stream_leaves_no_state() -> None:
    async with run_target() as node:
        assert node.network._gossip is not None
        router = node.network._gossip._gossipsub._router

        async def serve(connection: PeerConnection) -> bool:
            subscription = rpc_pb2.RPC.SubOpts(subscribe=True, topicid=TOPIC)
            await (await connection.open_stream(MESHSUB)).write(encode_packet(subscriptions=[subscription]))
            await wait_until(lambda: node.network.get_statistics().gossip_peers == 2)
            await node.network.publish(b"message")
            return True

        async with run_raw_host(UNTRUSTED_SEED, "open") as host:
            with trio.fail_after(TIMEOUT_SECONDS):
                assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)
                await wait_until(lambda: node.network.get_statistics().gossip_peers == 1)
        mesh = router.meshes[TOPIC]
        assert host.peer_id not in map(str, (*mesh.members, *mesh.subscribers))


async def test_replayed_messages_do_not_use_the_budget_of_their_origin() -> None:
    old = [sign_message([TOPIC], bytes(7) + b"1", b"old %d" % number, SEEDS["open"][1]) for number in range(400)]
    async with run_cluster(2, limits=WHOLE_CORE) as (node, origin):
        assert await origin.network.publish(b"first")
        await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))
        async with send_raw(node, encode_packet(publish=old)):
            await node.wait_for_count("items_over_budget")
        budget = node.network._topics["items"]._budget
        assert budget._buckets[get_peer(1, "open").peer_id]._tokens > GOSSIP_ORIGIN_BURST_BYTES // 2


async def test_peers_recommended_by_prune_are_not_dialed() -> None:
    async with run_target() as node, trio.open_nursery() as nursery:
        [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
        victim: list[trio.SocketStream] = []

        async def accept(stream: trio.SocketStream) -> None:
            victim.append(stream)
            await stream.aclose()

        nursery.start_soon(trio.serve_listeners, accept, [listener])
        prune = create_recommendation(f"/ip4/127.0.0.1/tcp/{listener.socket.getsockname()[1]}")
        async with send_raw(node, prune + MALFORMED_PACKETS["broken_key"]):
            await wait_for_malformed(node)
        assert victim == []
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("data", [b"\x04\xff\xfe\xfd\n", b"\xff" * 20, b"GET / HTTP/1.1\r\n\r\n", bytes(100)])
async def test_malformed_protocol_negotiation_does_not_disturb_the_node(data: bytes) -> None:
    async with run_target() as node:
        await send_raw_and_disconnect(node, data, None)


@pytest.mark.parametrize("protocol", ["/ipfs/id/1.0.0", "/ipfs/id/push/1.0.0", "/ipfs/ping/1.0.0"])
async def test_random_bytes_on_builtin_protocols_do_not_disturb_the_node(protocol: str) -> None:
    async with run_target() as node:
        await send_raw_and_disconnect(node, RANDOM.randbytes(300), protocol)


@pytest.mark.parametrize("data", [b"", b"\x13/multistream/1.0.0\n", bytes(64), b"\xff" * 64, RANDOM.randbytes(500)])
async def test_malformed_handshake_closes_only_that_connection(data: bytes) -> None:
    async with run_target() as node:
        port = int(node.network.get_listen_addresses()["votes"].rsplit("/", 1)[1])
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        await stream.send_all(data)
        await stream.send_eof()
        with trio.fail_after(TIMEOUT_SECONDS), suppress(trio.BrokenResourceError):
            while await stream.receive_some():
                pass
        await stream.aclose()


async def test_endless_protocol_name_fails_the_handshake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.host.HANDSHAKE_SECONDS", 10 * TIMEOUT_SECONDS)
    async with run_target() as node:
        port = int(node.network.get_listen_addresses()["open"].rsplit("/", 1)[1])
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            with trio.fail_after(TIMEOUT_SECONDS), suppress(trio.BrokenResourceError):
                await stream.send_all(encode_uvarint(1 << 30) + bytes(MAX_HANDSHAKE_BYTES))
                while await stream.receive_some():
                    pass


async def test_endless_protocol_name_resets_its_stream_before_any_of_it_is_buffered():
    async def serve(connection: PeerConnection) -> bool:
        stream = connection.muxer.open_stream()
        await stream.write(b"\x13/multistream/1.0.0\n" + encode_uvarint(MAX_PROTOCOL_NAME_BYTES + 1))
        with suppress(ConnectionLost):
            while True:
                await stream.read(1024)
        return stream.is_closed

    async with run_target() as node, run_raw_host(UNTRUSTED_SEED, "open") as host:
        with trio.fail_after(NEGOTIATION_SECONDS / 2):
            assert await host.dial(get_peer(0, "open", node.network.get_listen_addresses()["open"]), serve)


async def test_subscriptions_to_other_topics_leave_nothing_behind():
    names = [[f"topic {packet} {part}" for part in range(MAX_PACKET_PARTS)] for packet in range(20)]
    entries = [[rpc_pb2.RPC.SubOpts(subscribe=True, topicid=name) for name in packet] for packet in names]
    flood = b"".join(encode_packet(subscriptions=packet) for packet in entries)
    async with run_target() as node, send_raw(node, flood + create_signed([TOPIC], b"1", b"after the flood")):
        await wait_until(lambda: get_gossip(node))
        gossipsub = node.network._gossip._gossipsub
        assert set(gossipsub._pubsub.peer_topics) == {TOPIC}
        assert set(gossipsub._router.meshes) == {TOPIC}


def get_gossip(node: RunningNetwork) -> list[bytes]:
    return [event.data for event in node.log if isinstance(event, GossipArrived)]


async def test_flood_of_empty_packets_pauses_its_sender_but_not_another_peer_at_its_address() -> None:
    flood = encode_packet() * 200_000 + create_signed([TOPIC], b"1", b"after the flood")
    async with run_cluster(2) as (node, _), send_raw(node, flood):
        await node.wait_for_count("gossip_throttled")
        async with send_raw(node, create_signed([TOPIC], b"2", b"honest"), seed=bytes([80]) * 32):
            await wait_until(lambda: get_gossip(node))
        assert get_gossip(node) == [b"honest"]


async def test_only_accepted_messages_of_an_untrusted_origin_are_forwarded() -> None:
    packets = b"".join(create_signed([TOPIC], data, data) for data in (b"stale", b"invalid", b"new"))
    async with run_cluster(2) as (node, other):
        await wait_until(lambda: node.network.get_statistics().gossip_peers)
        async with send_raw(node, packets):
            await wait_until(lambda: b"new" in get_gossip(other))
        assert (node.count("items_received"), other.count("items_received")) == (3, 1)


async def test_incomplete_packets_count_towards_the_shared_buffer_limit() -> None:
    packet = encode_uvarint(200_000) + bytes(150_000)
    async with run_cluster(2, limits=PeerLimits(max_buffer_bytes=200_000)) as (node, _):
        async with send_raw(node, packet), send_raw(node, packet, seed=bytes([80]) * 32):
            await node.wait_for_count("open_evicted")
        assert node.count("untrusted_buffers_full") == 1


async def test_exceptions_from_libp2p_are_logged_at_a_limited_rate(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.error_log.LOG_INTERVAL_SECONDS", 1e6)
    logged = []
    async with (
        run_cluster(2, log_warning=lambda event, **fields: logged.append((event, fields))) as (node, _),
        send_raw(node, MALFORMED_PACKETS["broken_key"] * 5),
    ):
        await node.wait_for_count("gossip_malformed", 5)
    [fields] = [fields for event, fields in logged if event == "gossip_malformed"]
    assert "Error" in fields["error"]


async def test_flood_that_a_trusted_peer_relays_is_charged_to_its_origin_and_does_not_pause_that_peer() -> None:
    flood = b"".join(create_signed([TOPIC], b"1", b"%d" % number) for number in range(10))
    allowed = frozenset({get_peer(4, "open").peer_id})
    async with (
        run_cluster(2, limits=PeerLimits(cpu_share_per_peer=1e-9), allowed_peer_ids=allowed) as (node, _),
        send_raw(node, flood + create_signed([TOPIC], b"1", b"own", SEEDS["open"][4]), seed=SEEDS["open"][4]),
    ):
        await wait_until(lambda: b"own" in get_gossip(node))
        assert get_gossip(node) == [b"0", b"own"]


@pytest.mark.parametrize("is_allowed", [False, True])
async def test_verdict_overtakes_a_full_queue_of_transactions(
    is_allowed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gossip, "MAX_GOSSIP_VALIDATION_BYTES", 3 * (gossip.MESSAGE_OVERHEAD_BYTES + 1))
    seed = SEEDS["open"][4]
    allowed = frozenset({get_peer(4, "open").peer_id} if is_allowed else ())
    items = b"".join(create_signed([TOPIC], b"%d" % number, b"%d" % number, seed) for number in range(5))
    async with run_cluster(2, is_verdict_gossip_enabled=True, allowed_peer_ids=allowed) as (node, _):
        node.pause("items")
        async with send_raw(node, items + create_signed([VERDICT_TOPIC], b"5", b"verdict", seed), seed=seed):
            await wait_until(lambda: get_gossip(node))
            assert node.count("gossip_validation_full") == 2
            node.resume()
            await wait_until(lambda: not node.network.get_statistics().queue_sizes["p2p_gossip_validation_bytes"])
        assert get_gossip(node) == [b"verdict", b"0", b"1", b"2"]


async def test_debt_for_transactions_does_not_delay_a_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gossip, "USEFUL_WORK_WEIGHT", 1e9)
    items = [sign_message([TOPIC], data, data) for data in (b"0", b"1")]
    async with run_cluster(2, is_verdict_gossip_enabled=True) as (node, _):
        async with send_raw(node, encode_packet(publish=items)):
            await node.wait_for_count("gossip_throttled")
            async with send_raw(node, create_signed([VERDICT_TOPIC], b"2", b"verdict"), seed=bytes([80]) * 32):
                await wait_until(lambda: b"verdict" in get_gossip(node))
        await wait_until(lambda: not node.network.get_statistics().queue_sizes["p2p_gossip_validation_bytes"])
        assert get_gossip(node) == [b"0", b"verdict"]


@pytest.mark.parametrize("topic", [TOPIC, VERDICT_TOPIC])
async def test_vote_is_not_starved_by_the_flood_of_an_allowed_peer(topic: str) -> None:
    seed = SEEDS["open"][4]
    flood = [sign_message([topic], b"%03d" % number, b"%d" % number, seed) for number in range(250)]
    allowed = frozenset({get_peer(4, "open").peer_id})
    async with (
        run_cluster(2, is_verdict_gossip_enabled=True, allowed_peer_ids=allowed) as (node, other),
        send_raw(node, encode_packet(publish=flood), seed=seed),
    ):
        await node.wait_for(lambda log: any(isinstance(event, GossipArrived) for event in log))
        assert other.network.send("node0", "votes", b"vote")
        await node.wait_for_messages(1)
        assert len(get_gossip(node)) < len(flood)
