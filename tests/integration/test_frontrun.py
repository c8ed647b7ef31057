"""Encrypted bundles stay secret until their order is final, so a sandwiching validator gains nothing from them."""

import json
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import trio

from p2p.libp2p_network import Libp2pNetwork
from p2p.protocols import StreamName, TopicName
from sequencer.cli.main import main
from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.crypto.pvss import POINT_BYTES, Ciphertext
from sequencer.protocol.host.peer_messages import PeerMessage, StreamKind, decode_message, decode_open_message
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.encrypted_bundle import compute_label
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.sdk.builder import BundleBuilder, operation
from sequencer.sdk.client import Client
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import NAMES, Homes
from tests.support.node_calls import wait_for_height
from tests.support.waiting import wait_until

FULL = "full0"
SECRET = b"the content of an encrypted bundle"
PUBLIC = b"the content of a plain bundle"
MAX_SECONDS = 60


@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("virtual_time")
def test_H7_sandwiching_validator_gains_from_plain_swaps_and_from_none_of_100_encrypted_ones(
    capsys: pytest.CaptureFixture[str],
) -> None:
    status = main(["example", "frontrun", "--swaps", "100", "--json"])

    result = json.loads(capsys.readouterr().out)
    plain = result["plain"]
    encrypted = result["encrypted"]
    assert min(plain["attacker_gain"], plain["victim_loss"]) > 0
    assert (encrypted["as_quoted"], encrypted["victim_loss"], encrypted["attacker_gain"]) == (100, 0, 0)
    assert encrypted["attacks"] > 50  # It does not attack a swap that it first reads after executing it.
    assert status == 0


class Wiretap:
    """Records all peer messages, gossip and proxied RPC traffic below any transport encryption."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.traffic: dict[str, list[bytes | bytearray]] = {"peers": [], "gossip": [], "rpc": []}
        self.messages: list[PeerMessage] = []
        self.view = 0
        self.is_stalling = False
        """Whether finalize votes are lost. Blocks are then still proposed and notarized."""
        send = Libp2pNetwork.send
        publish = Libp2pNetwork.publish

        def tap_send(network: Libp2pNetwork, name: str, stream: StreamName, payload: bytes) -> bool:
            message = decode_open_message(payload) if stream == "open" else decode_message(payload, StreamKind(stream))
            self.traffic["peers"].append(payload)
            self.messages.append(message)
            if isinstance(message, Proposal):
                self.view = max(self.view, message.header.view)
            is_lost = self.is_stalling and isinstance(message, Vote) and message.kind is VoteKind.FINALIZE
            return is_lost or send(network, name, stream, payload)

        async def tap_publish(network: Libp2pNetwork, data: bytes, topic: TopicName = "items") -> bool:
            self.traffic["gossip"].append(data)
            return await publish(network, data, topic)

        monkeypatch.setattr(Libp2pNetwork, "send", tap_send)
        monkeypatch.setattr(Libp2pNetwork, "publish", tap_publish)

    async def wait_for_views(self, count: int) -> None:
        view = self.view + count
        await wait_until(lambda: self.view >= view)

    async def start_proxy(self, nursery: trio.Nursery, url: str) -> str:
        """Return the URL of a recording proxy for an RPC server."""

        async def copy(source: trio.SocketStream, target: trio.SocketStream) -> None:
            self.traffic["rpc"].append(recorded := bytearray())
            async for data in source:
                recorded += data
                await target.send_all(data)
            await target.send_eof()

        async def serve(client: trio.SocketStream) -> None:
            server = await trio.open_tcp_stream("127.0.0.1", urlsplit(url).port or 0)
            async with server, trio.open_nursery() as copies:
                copies.start_soon(copy, client, server)
                copies.start_soon(copy, server, client)

        (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
        return f"http://127.0.0.1:{listener.socket.getsockname()[1]}"

    def find(self, homes: Homes, needles: Iterable[bytes]) -> set[str]:
        """Return the kinds of traffic and the nodes' homes that contain one of the needles, raw or in hex."""
        places = dict(self.traffic)
        for name in homes.nodes:
            places[name] = [path.read_bytes() for path in homes.get_home(name).rglob("*") if path.is_file()]
        forms = [form for needle in needles for form in (needle, needle.hex().encode())]
        return {name for name, parts in places.items() if any(form in part for part in parts for form in forms)}

    def list_notarized(self, homes: Homes) -> list[Bundle]:
        """Return the bundles whose batches are in a block that a validator has voted to finalize."""
        voted = {each.digest for each in self.messages if isinstance(each, Vote) and each.kind is VoteKind.FINALIZE}
        headers = [each.header for each in self.messages if isinstance(each, Proposal)]
        tips = {(lane, tip.position) for each in headers if each.digest in voted for lane, tip in enumerate(each.cut)}
        items = {
            item
            for each in self.messages
            if isinstance(each, Batch)
            and any(lane == each.header.lane and top >= each.header.position for lane, top in tips)
            for item in decode_payload(each.payload)
        }
        checked = [check_item(item, homes.genesis.item_rules, lambda *_: True) for item in items]
        return [each.bundle for each in checked if isinstance(each, SignedBundle)]


def compute_shares(homes: Homes, bundle: Bundle) -> list[bytes]:
    """Return the curve point of each validator's decryption share, using the keys in its home."""
    allocation = allocate_shares(homes.genesis.committee)
    assert allocation is not None
    ciphertext = Ciphertext.verify(bundle.legs[0].entries[0], compute_label(bundle, 0), allocation.recipients)
    assert ciphertext is not None
    keys = [homes.loaded[name].keys.key_sets[0].to_private_keys().decryption_key for name in NAMES]
    return [ciphertext.create_share(index, key or b"")[:POINT_BYTES] for index, key in enumerate(keys)]


async def test_H7_no_plaintext_or_share_is_on_the_wire_or_on_disk_until_the_block_is_final(
    world: World, nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tap = Wiretap(monkeypatch)
    homes = Homes(tmp_path, world, rollups="gamma")
    await homes.start()
    await homes.start_full_node(FULL)
    await wait_for_height(homes, 2, *NAMES, FULL)
    url = await tap.start_proxy(nursery, homes.get_url(FULL))
    statuses = []

    async def send(payer: str, value: bytes) -> None:
        account = homes.accounts[payer]
        builder = BundleBuilder(homes.genesis).add_leg("gamma", account, [operation("set", f"kv/{payer}", value)])
        async with Client(url, homes.genesis) as client:
            statuses.append((await client.transact(builder, account, encrypt=value == SECRET)).status)

    with trio.fail_after(MAX_SECONDS):
        async with trio.open_nursery() as senders:
            tap.is_stalling = True
            senders.start_soon(send, "alice", SECRET)
            senders.start_soon(send, "bob", PUBLIC)
            while len(tap.list_notarized(homes)) < 2:
                await tap.wait_for_views(1)
            await tap.wait_for_views(len(NAMES))
            (encrypted,) = (each for each in tap.list_notarized(homes) if each.is_encrypted)
            shares = compute_shares(homes, encrypted)

            everywhere = {"peers", "gossip", "rpc", *NAMES}
            assert tap.find(homes, [PUBLIC]) >= everywhere
            assert tap.find(homes, encrypted.legs[0].entries[:1]) >= everywhere
            assert tap.find(homes, [SECRET, *shares]) == set()
            assert not statuses
            tap.is_stalling = False

    assert statuses == [Status.COMMIT] * 2
    assert tap.find(homes, shares) >= {"peers", FULL}
    async with Client(url, homes.genesis) as client:
        assert (await client.get_state_proof("state", rollup="gamma", key="kv/alice")).value == SECRET
    assert "rpc" in tap.find(homes, [SECRET])
