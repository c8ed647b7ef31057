"""Whole nodes find each other through their address books. Each has a public IP address in a subnet of its own.

Set SEQUENCER_TEST_FULL_NODES=40 to run the scenario with hostile nodes at a larger size.
"""

import os
import random
import shutil
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest
import trio

from p2p.address_book import MAX_ENTRIES_PER_SOURCE, MAX_SHARED_PINNED, AddressBook
from p2p.addresses import HostPort, Scope
from p2p.libp2p_network import Libp2pNetwork
from p2p.network import EventHandler, GossipArrived, LocalHost, NetworkEvent, Validation, ValidationResult
from p2p.py_libp2p.records import sign_record
from sequencer.api.health import is_ready
from sequencer.node.home.address_file import ADDRESS_BOOK_FILE
from sequencer.node.home.config_file import override
from sequencer.node.home.home import compute_peer_ids, get_key_path, get_peer_address, read_home, write_config
from sequencer.node.home.identity import make_network_config
from sequencer.protocol.items.outcome import Status
from sequencer.testing.devnet.fault_types import NodeFaults
from sequencer.testing.devnet.virtual.scheduler import MACHINE, Machine
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import NAMES, Homes
from tests.support.node_calls import get_height, read_log, send_transfer
from tests.support.waiting import pass_virtual_time, wait_until

FULL_NODES = int(os.environ.get("SEQUENCER_TEST_FULL_NODES", "4"))
MAX_SECONDS = 90


class Internet(Homes):
    """A network whose nodes advertise public addresses."""

    def __init__(self, directory: Path, world: World, validators: int, slots: int = 64) -> None:
        super().__init__(directory, world, NAMES[:validators], rollups="alpha", parameters={"idle_ms": 1_000})
        self.addresses = (HostPort(f"11.0.{number}.1", 21_000) for number in count())
        for name in self.names:
            self.assign_address(name)
        for name in self.names:
            self.configure(name, {"p2p.peers": self.locate(*self.names), "p2p.limits.max_peers": slots})

    def configure(self, name: str, settings: dict[str, object]) -> None:
        write_config(self.get_home(name), override(read_home(self.get_home(name)).config, settings))

    def assign_address(self, name: str) -> None:
        address = next(self.addresses)
        self.configure(name, {"p2p.listen": address, "p2p.advertise": address})

    def locate(self, *names: str) -> tuple[str, ...]:
        return tuple(get_peer_address(read_home(self.get_home(name))) for name in names)

    def read_book(self, name: str) -> AddressBook:
        path = self.get_home(name) / ADDRESS_BOOK_FILE
        return AddressBook.from_bytes(path.read_bytes()) if path.exists() else AddressBook()

    def block(self, name: str, *others: str) -> None:
        peer_ids = [peer_id for other in others for peer_id in compute_peer_ids(self.loaded[other].keys).values()]
        self.get_virtual_node(name).send_faults(NodeFaults(unreachable_peer_ids=frozenset(peer_ids)))

    async def join(self, name: str, *peers: str, has_gossip: bool = True) -> None:
        address = next(self.addresses)
        settings = {"p2p.listen": address, "p2p.advertise": address, "p2p.peers": self.locate(*peers)}
        await self.start_full_node(name, {**settings, "p2p.gossip": has_gossip})

    async def wait_for_books(self, size: int, *names: str) -> None:
        with trio.fail_after(MAX_SECONDS):
            for name in names:
                while len(self.read_book(name).entries) < size:
                    await pass_virtual_time(1)

    async def wait_until_shared(self, name: str, other: str) -> None:
        """Wait until a node has probed another one's address, and therefore passes it on."""
        peer_id = compute_peer_ids(self.loaded[other].keys)["open"]
        await wait_until(lambda: (entry := self.read_book(name).entries.get(peer_id)) and entry.was_reached)

    async def wait_for_problems(self, name: str, *codes: str) -> dict[str, str]:
        """Wait until a node has exactly these health problems, and return their descriptions."""
        with trio.move_on_after(MAX_SECONDS):
            async with self.client(name) as client:
                while set(problems := (await client.get_status()).problems) != set(codes):
                    await pass_virtual_time(1)
        assert set(problems) == set(codes), name
        return dict(problems)

    async def assert_served(self, *names: str) -> None:
        """Check that each node gets a new block, and then commits a payment."""

        async def pay(name: str, nonce_key: int, height: int) -> None:
            with trio.fail_after(MAX_SECONDS):
                while await get_height(self, name) <= height:
                    await pass_virtual_time(1)
            assert (await send_transfer(self, name, 1, nonce_key)).status is Status.COMMIT

        for first in range(0, len(names), 16):  # An account has this many nonce keys.
            height = await get_height(self, "val0")
            async with trio.open_nursery() as nursery:
                for nonce_key, name in enumerate(names[first : first + 16]):
                    nursery.start_soon(pay, name, nonce_key, height)


async def test_nodes_outlive_their_seed_and_restart_from_the_saved_book(world: World, tmp_path: Path) -> None:
    network = Internet(tmp_path, world, validators=1)
    await network.start()
    await network.join("seed", "val0")
    names = ("running", "restarted", "damaged")
    for name in names:
        await network.join(name, "seed")
    await network.wait_for_books(2, *names)
    await network.kill("seed", "restarted", "damaged")
    (network.get_home("damaged") / ADDRESS_BOOK_FILE).write_text("[")
    await network.start("restarted", "damaged")
    await network.assert_served("running", "restarted")
    assert "refused" in (await network.wait_for_problems("damaged", "no_peers", "starting"))["no_peers"]


async def test_node_outlives_a_seed_that_stops_two_seconds_after_their_first_start(
    world: World, tmp_path: Path
) -> None:
    network = Internet(tmp_path, world, validators=1)
    await network.start()
    # The delay lets the node greet the seed before that has the validator's record.
    network.get_virtual_node("val0").send_faults(NodeFaults(delay_seconds=0.15))
    await network.join("seed", "val0")
    await network.join("full", "seed")
    await pass_virtual_time(2)
    await network.kill("seed")
    await network.assert_served("full")


async def test_second_node_with_a_key_warns_and_the_first_is_still_served(world: World, tmp_path: Path) -> None:
    network = Internet(tmp_path, world, validators=1)
    await network.start()
    await network.join("first", "val0")
    await network.join("second", "val0")
    await network.wait_for_problems("first")
    await network.kill("second")
    shutil.copy(get_key_path(network.get_home("first"), "open"), get_key_path(network.get_home("second"), "open"))
    await network.start("second")

    await wait_until(lambda: any(line.get("code") == "key_in_use" for line in read_log(network, "second")))
    await network.assert_served("first")


@pytest.mark.parametrize("validators", [1, 2, 4])
async def test_validators_that_move_in_turn_are_found_by_all_nodes(
    world: World, tmp_path: Path, validators: int
) -> None:
    network = Internet(tmp_path, world, validators)
    await network.start()
    await network.join("full", *network.names)
    await network.wait_for_books(validators, "full", *network.names)
    for name in network.names:
        await network.kill(name)
        network.assign_address(name)
        await network.start(name)
        await network.wait_for_problems(name)
        await pass_virtual_time(3)  # The others save their books.
    await network.assert_served("full")
    for name in ("full", *network.names):
        await network.wait_for_problems(name)


async def test_full_validator_refers_newcomers_to_its_followers(world: World, tmp_path: Path) -> None:
    network = Internet(tmp_path, world, validators=1, slots=1)
    await network.start()
    names = ["first", "second", "third"]
    for name in names:
        await network.join(name, "val0")
        await network.assert_served(name)
    await network.assert_served(*names)
    direct = []
    for name in names:
        async with network.client(name) as client:
            if "val0" in (await client.get_status()).connected:
                direct.append(name)
    assert len(direct) == 1
    await network.kill(*direct)
    await network.assert_served(*(name for name in names if name not in direct))


async def test_F9_validator_that_reaches_only_an_unlisted_full_node_follows_but_is_unready(
    world: World, tmp_path: Path
) -> None:
    network = Internet(tmp_path, world, validators=4)
    await network.start()
    await network.join("full", *NAMES)
    await network.wait_for_books(4, "val3")
    await network.kill("val3")
    for name in NAMES[:3]:
        network.block(name, "val3")
    await network.start("val3")
    await network.assert_served("val3")
    assert not is_ready(await network.wait_for_problems("val3", "no_quorum"), height=1)


async def test_nodes_that_follow_only_each_other_are_unready(world: World, tmp_path: Path) -> None:
    network = Internet(tmp_path, world, validators=1)
    await network.start()
    await network.join("first", "val0")
    await network.join("second", "first")
    await network.wait_for_books(2, "first", "second")
    network.block("val0", "first", "second")
    for name in ("first", "second"):
        assert not is_ready(await network.wait_for_problems(name, "stalled", "no_peers"), height=1)


async def test_F9_payment_commits_although_the_seed_supplies_blocks_and_forwards_no_gossip(
    world: World, tmp_path: Path
) -> None:
    network = Internet(tmp_path, world, validators=1)
    await network.start()
    await network.join("relay", "val0")
    await network.wait_until_shared("val0", "relay")
    await network.join("seed", "val0", has_gossip=False)
    await network.wait_until_shared("seed", "relay")
    await network.join("full", "seed")
    await network.wait_for_books(3, "full")
    network.block("val0", "full")
    await pass_virtual_time(5)
    await network.assert_served("full")


class Withholder(EventHandler):
    """Accepts followers, but answers no request and forwards none of their gossip."""

    def on_event(self, event: NetworkEvent) -> None:
        pass

    async def on_gossip(self, event: GossipArrived) -> Validation:
        return Validation(ValidationResult.IGNORE)


async def run_hostile_node(network: Internet, template: str) -> None:
    """Dial the peers of `template`, and greet everybody with as many private and unused addresses as fit."""
    address = next(network.addresses)
    MACHINE.set(Machine(str(address), address.host))
    generator = random.Random(str(address))
    book = AddressBook()
    for number in range(MAX_SHARED_PINNED):
        prefix = generator.choice(["10.0", "127.0", "169.254", "12.0", "12.1"])
        record = sign_record(generator.randbytes(32), f"/ip4/{prefix}.{number}.1/tcp/80", 1)
        book.add(record, str(number), Scope.LOCAL)
    book.pin(book.entries)
    config = replace(
        make_network_config(network.loaded[template]),
        open=LocalHost(generator.randbytes(32), address.multiaddress),
        advertised_address=address.multiaddress,
        address_book=book,
    )
    await Libp2pNetwork(config).run(Withholder())


@pytest.mark.release
@pytest.mark.timeout(60 * FULL_NODES)
async def test_correct_nodes_are_served_despite_delays_churn_hostile_nodes_and_a_lost_seed(
    world: World, tmp_path: Path
) -> None:
    network = Internet(tmp_path, world, validators=1, slots=max(2, FULL_NODES // 5))
    names = [f"full{number}" for number in range(FULL_NODES - FULL_NODES // 4)]
    delay = NodeFaults(delay_seconds=0.15)
    await network.start()
    network.get_virtual_node("val0").send_faults(delay)
    await network.join("seed", "val0")
    async with trio.open_nursery() as nursery:
        for number, name in enumerate(names):
            await network.join(name, "seed")
            network.get_virtual_node(name).send_faults(delay)
            if number % 3 == 0:
                nursery.start_soon(run_hostile_node, network, name)
            await pass_virtual_time(0.5)
        await network.wait_for_books(3, *names)
        await network.kill("seed", *names[::4])
        await pass_virtual_time(5)
        for name in names[::4]:
            await network.start(name)
            network.get_virtual_node(name).send_faults(delay)
        await network.assert_served(*names)
        nursery.cancel_scope.cancel()
    assert any("/12." in entry.record.address for entry in network.read_book("seed").entries.values())
    for name in ("seed", *names):
        entries = network.read_book(name).entries.values()
        assert all(entry.record.address.startswith(("/ip4/11.", "/ip4/12.")) for entry in entries)
        assert sum("/12." in entry.record.address for entry in entries) <= MAX_ENTRIES_PER_SOURCE * (FULL_NODES // 4)
