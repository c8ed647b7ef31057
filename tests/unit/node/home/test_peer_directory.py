"""The choice of a node's peers and of their addresses."""

from dataclasses import replace
from pathlib import Path

import pytest

from p2p.address_book import PeerRecord
from p2p.addresses import HostPort, Scope, format_peer_address
from sequencer.node.home.config import NodeConfig, P2pConfig
from sequencer.node.home.home import Home
from sequencer.node.home.peer_directory import FIRST_SEED_ID, PeerDirectory
from sequencer.testing.devnet.network import DevnetConfig, generate_network

NETWORK = generate_network(DevnetConfig(2, "alpha", 1))
OWN, OTHER = NETWORK.genesis.committee.validators
(UNRELATED,) = generate_network(DevnetConfig(1, "alpha", 2)).genesis.committee.validators
LATER = replace(UNRELATED, id=2, name="val1", address="later.example.org:100")
SETTING = HostPort("10.0.0.1", 202)


def make_directory(config: P2pConfig) -> PeerDirectory:
    return PeerDirectory(Home(Path(), NodeConfig("val0", config), NETWORK.keys[0], NETWORK.genesis, None))


def test_E6_member_joins_the_mesh_with_the_old_and_the_new_hosts_of_a_moved_validator() -> None:
    peers = make_directory(P2pConfig(peers=(format_peer_address(OTHER.open, SETTING),))).select_peers(
        (OWN, OTHER, LATER)
    )
    assert {peer: (each.name, each.hosts["data"].address) for peer, each in peers.items()} == {
        1: ("val1", "/ip4/10.0.0.1/tcp/201"),
        2: ("val1#2", "/dns/later.example.org/tcp/101"),
    }


def test_E6_node_outside_the_membership_dials_only_the_open_hosts_that_it_can_locate() -> None:
    peers = make_directory(P2pConfig()).select_peers((OTHER, LATER))
    assert [(each.name, list(each.hosts), each.open.address) for each in peers.values()] == [
        ("val1#2", ["open"], "/dns/later.example.org/tcp/102")
    ]


def test_seed_is_a_peer_of_its_own_unless_it_is_a_validator() -> None:
    directory = make_directory(P2pConfig(peers=(format_peer_address(LATER.open, SETTING),)))
    assert list(directory.select_peers((OWN,))) == [FIRST_SEED_ID]
    ((peer, remote),) = directory.select_peers((OWN, LATER)).items()
    assert (peer, [host.address for host in remote.hosts.values()]) == (
        2,
        [f"/ip4/10.0.0.1/tcp/{port}" for port in (200, 201, 202)],
    )


def test_listed_advertised_and_registered_addresses_are_all_tried() -> None:
    directory = make_directory(P2pConfig(peers=(format_peer_address(LATER.open, SETTING),)))
    directory.book.add(PeerRecord(LATER.open, 1, "/dns/moved.example.org/tcp/302", b""), "", Scope.PUBLIC)
    votes = directory.select_peers((OWN, LATER))[2].hosts["votes"]
    assert [(host.address, host.scope) for host in (votes, *votes.alternatives)] == [
        ("/ip4/10.0.0.1/tcp/200", Scope.LOCAL),
        ("/dns/moved.example.org/tcp/300", Scope.PUBLIC),
        ("/dns/later.example.org/tcp/100", Scope.LOCAL),
    ]


@pytest.mark.parametrize("address", ["", "host", "a:0", "a:65535", "a:99999", "0.0.0.0:1", "[:]:1", "a" * 99 + ":1"])
def test_validator_with_an_unusable_address_is_accepted_but_not_dialed(address: str) -> None:
    peers = make_directory(P2pConfig()).select_peers((OWN, replace(LATER, address=address)))
    assert [host.address for host in peers[2].hosts.values()] == [""] * 3
