"""Peer ids, multiaddresses and protocol ids."""

import pytest
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.peer.id import ID

from p2p.addresses import HostPort, compute_peer_id, encode_base58, parse_address
from p2p.errors import ConfigurationError
from p2p.protocols import get_protocol_id


@pytest.mark.parametrize("seed", [bytes(32), bytes(range(32)), b"\xff" * 32])
def test_peer_id_matches_libp2p(seed: bytes) -> None:
    assert compute_peer_id(seed) == str(ID.from_pubkey(create_new_key_pair(seed).public_key))


def test_base58_preserves_leading_zero_bytes() -> None:
    assert encode_base58(b"\x00\x00\x01") == "112"


@pytest.mark.parametrize(
    ("address", "pair"),
    [
        ("/ip4/127.0.0.1/tcp/0", ("127.0.0.1", 0)),
        ("/ip6/::1/tcp/65535", ("::1", 65535)),
        ("/dns4/node.example/tcp/9", ("node.example", 9)),
    ],
)
def test_valid_address_parses_to_host_and_port(address: str, pair: tuple[str, int]) -> None:
    assert parse_address(address) == pair


@pytest.mark.parametrize(
    "address",
    ["", "127.0.0.1:80", "/ip4/::1/tcp/1", "/ip4/x/tcp/1", "/ip4/127.0.0.1/udp/1", "/ip4/127.0.0.1/tcp/65536"],
)
def test_malformed_address_is_rejected(address: str) -> None:
    with pytest.raises(ConfigurationError):
        parse_address(address)


@pytest.mark.parametrize("text", ["[::1]:7", "[fe80::1%eth0]:7", "10.0.0.1:0", "val_1:65535", "1.example.org.:9"])
def test_host_and_port_round_trips_through_its_multiaddress(text: str) -> None:
    assert str(HostPort(*parse_address(HostPort.parse(text).multiaddress))) == text


@pytest.mark.parametrize(
    "text",
    [
        "a",
        ":1",
        "::1:7",
        "[a]:1",
        "[:]:1",
        "a:65536",
        "a:1\n",
        "a:²",
        "a..b:1",
        "-a:1",
        "1.2.3.256:1",
        "0:1",
        "0x0:1",
        "http://a:1",
        "a" * 64 + ":1",
    ],
)
def test_malformed_host_and_port_is_rejected(text: str) -> None:
    with pytest.raises(ConfigurationError):
        HostPort.parse(text)


def test_protocol_id_contains_the_network_id_prefix() -> None:
    assert get_protocol_id("votes", bytes(range(16))) == "/sequencer/votes/2/0001020304050607"
