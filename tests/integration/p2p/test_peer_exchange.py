"""The reasons for refusals and the limits of discovered peers, on libp2p hosts in virtual time."""

from dataclasses import replace
from typing import Any

import pytest
import trio

from p2p.address_book import MAX_SHARED_PINNED, AddressBook, PeerRecord
from p2p.addresses import Scope
from p2p.errors import DialCause
from p2p.limits import PeerLimits
from p2p.network import NetworkConfig
from p2p.protocols import LIMITS
from p2p.py_libp2p.records import sign_record
from sequencer.testing.devnet.fault_types import NodeFaults
from sequencer.testing.devnet.faults.links import Interface
from tests.support.p2p_cluster import NETWORK_ID, RunningNetwork, get_peer, make_config, run_node
from tests.support.waiting import pass_virtual_time, wait_until

pytestmark = pytest.mark.usefixtures("world")

CLIENT_ID = get_peer(0, "open").peer_id


def make_server(**changes: Any) -> NetworkConfig:
    return add_delay(replace(make_config(1, 2, {}), **{"peers": (), **changes}))


def make_client(server: RunningNetwork, **changes: Any) -> NetworkConfig:
    return add_delay(replace(make_config(0, 2, {1: server.network.get_listen_addresses()}), **changes))


def add_delay(config: NetworkConfig) -> NetworkConfig:
    return replace(config, wrap_socket=Interface(NodeFaults(delay_seconds=0.3)).wrap_socket, silence_seconds=4)


async def wait_for_reason(client: RunningNetwork, reason: str) -> None:
    def is_reported() -> bool:
        failure = client.network.get_statistics().dial_errors.get("node1")
        return failure is not None and reason in failure.description

    await wait_until(is_reported)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"limits": PeerLimits(max_peers=0)}, "is full"),
        ({}, "among the validators"),
        ({"genesis_hash": b"upgraded", "network_id": NETWORK_ID}, b"upgraded".hex()),
        (
            {"genesis_hash": b"upgraded", "network_id": NETWORK_ID, "peers": make_config(1, 2, {}).peers},
            b"upgraded".hex(),
        ),
        ({"genesis_hash": b"stranger"}, b"stranger".hex()),
    ],
)
async def test_refused_node_reports_the_actual_reason(changes: dict[str, Any], reason: str) -> None:
    async with run_node(make_server(**changes)) as server, run_node(make_client(server)) as client:
        await wait_for_reason(client, reason)


async def test_distant_node_whose_key_is_in_use_is_told_so_and_leaves_the_first_connected() -> None:
    async with run_node(make_server()) as server, run_node(make_client(server, votes=None, data=None)) as first:
        await wait_until(lambda: first.network.get_statistics().peers_up)
        async with run_node(make_client(server, votes=None, data=None)) as second:
            await wait_for_reason(second, "this node's key")
            assert second.network.get_statistics().dial_errors["node1"].cause is DialCause.KEY_IN_USE
            await pass_virtual_time(15)
            assert first.count("open_connection_lost") == 0

            await first.stop()
            await wait_until(lambda: second.network.get_statistics().peers_up)


async def test_node_that_has_lost_a_record_from_the_future_replaces_it_at_its_peer() -> None:
    new_address = "/ip4/11.0.0.2/tcp/1"
    book = AddressBook()
    book.add(sign_record(make_config(0, 2, {}).open.seed, "/ip4/11.0.0.1/tcp/1", 2**63), "", Scope.PUBLIC)
    book.record_probe(book.entries[CLIENT_ID], is_reached=True, now=trio.current_time())
    async with (
        run_node(make_server(address_book=book)) as server,
        run_node(make_client(server, votes=None, data=None, advertised_address=new_address)),
    ):
        await wait_until(lambda: book.entries[CLIENT_ID].record.address == new_address)


async def test_node_backs_off_from_a_full_host() -> None:
    async with (
        run_node(make_server(limits=PeerLimits(max_peers=0))) as server,
        run_node(make_client(server, votes=None, data=None)),
    ):
        await pass_virtual_time(60)
        assert 2 <= server.count("untrusted_rejected") <= 5


async def test_peer_that_sends_invalid_records_is_banned_and_told_so() -> None:
    book = AddressBook()
    book.pin(["forged"])
    book.add(PeerRecord("forged", 1, "/ip4/11.0.0.1/tcp/1", b"no envelope"), "", Scope.PUBLIC)
    async with (
        run_node(make_server()) as server,
        run_node(make_client(server, votes=None, data=None, address_book=book)) as client,
    ):
        await server.wait_for_count("banned")
        await wait_for_reason(client, "has temporarily banned")


async def test_public_peer_that_relays_a_validators_private_name_first_does_not_make_it_unusable() -> None:
    name = "/dns/validator.internal/tcp/1"
    book = AddressBook()
    book.pin([CLIENT_ID])
    own = AddressBook()
    async with run_node(make_server(address_book=book)) as server:
        client = RunningNetwork(make_client(server, advertised_address=name, address_book=own))
        assert own.own is not None
        book.add(own.own, "12.0.0.0/24", Scope.PUBLIC)
        async with trio.open_nursery() as nursery:
            await nursery.start(client.run)
            await wait_until(lambda: book.entries[CLIENT_ID].scope is Scope.LOCAL)
            await client.stop()


async def test_other_tasks_run_while_a_large_greeting_is_verified(monkeypatch: pytest.MonkeyPatch) -> None:
    records = [
        sign_record(number.to_bytes(32, "big"), "/ip4/10.0.0.1/tcp/1", 1) for number in range(1, 1 + MAX_SHARED_PINNED)
    ]
    sent = AddressBook()
    sent.pin(record.peer_id for record in records)
    for record in records:
        sent.add(record, "", Scope.LOCAL)
    received = AddressBook()
    received.pin(sent.pinned)
    sizes = []

    async def note_size() -> None:
        sizes.append(len(received.entries))

    def add(record: PeerRecord, source: str, scope: Scope) -> None:
        if not received.entries:
            nursery.start_soon(note_size)
        AddressBook.add(received, record, source, scope)

    monkeypatch.setattr(received, "add", add)
    async with (
        trio.open_nursery() as nursery,
        run_node(make_server(address_book=received)) as server,
        run_node(make_client(server, address_book=sent)),
    ):
        await wait_until(lambda: len(received.entries) == len(records))
    assert sizes[0] <= 2


async def test_discovered_peer_may_send_blocks_but_shares_the_buffer_limit_of_untrusted_peers() -> None:
    async with run_node(make_server()) as server:
        config = make_client(server, votes=None, data=None, limits=PeerLimits(max_buffer_bytes=5 << 20))
        async with run_node(replace(config, peers=(replace(config.peers[0], is_discovered=True),))) as client:
            payload = bytes(LIMITS["open"].max_message_bytes - 4)
            await wait_until(lambda: server.network.send(CLIENT_ID, "open", bytes(1 << 20)))
            await client.wait_for_messages(1)
            for _ in range(2):
                assert client.network.send("node1", "open", payload)
            await client.wait_for_count("untrusted_buffers_full")
