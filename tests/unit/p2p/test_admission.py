"""Admission of peers, bans, and validation of the network configuration."""

import math
from dataclasses import dataclass, replace

import pytest

from p2p.admission import ACTIVE_EVICTION_SECONDS, AdmissionControl
from p2p.errors import ConfigurationError
from p2p.limits import PeerLimits
from p2p.network import LocalHost, NetworkConfig, RemoteHost, RemotePeer
from p2p.protocols import MAX_BANS, MAX_STRIKES
from p2p.rate_limit import get_address_group

ADDRESS = "/ip4/127.0.0.1/tcp/1"
PEER = RemotePeer("b", RemoteHost("b-votes", ADDRESS), RemoteHost("b-data", ADDRESS), RemoteHost("b-open", ADDRESS))
LOCAL = LocalHost(bytes(32), ADDRESS)
CONFIG = NetworkConfig(
    "a", b"network1", LOCAL, LOCAL, LOCAL, (PEER,), limits=PeerLimits(max_peers=3, max_peers_per_address=2)
)


def test_validator_peer_id_is_recognized_only_on_its_own_stream() -> None:
    admission = AdmissionControl(CONFIG)
    assert admission.get_name("votes", "b-votes") == "b"
    assert admission.get_name("votes", "b-open") is None


@dataclass(eq=False)
class Connected:
    address: str
    last_active: float = -math.inf


@pytest.mark.parametrize(
    ("connected", "victim"),
    [
        pytest.param([Connected("new"), Connected("b")], None, id="room"),
        pytest.param([Connected("b"), Connected("new"), Connected("new")], 1, id="oldest of the full address"),
        pytest.param([Connected("a", 99), Connected("b", 1), Connected("a", 99)], 1, id="idle before active"),
        pytest.param([Connected("b", 90), Connected("a", 99), Connected("a", 98)], 2, id="most crowded address"),
        pytest.param([Connected("a"), Connected("b"), Connected("new", 99)], 2, id="not a less crowded address"),
    ],
)
def test_new_peer_replaces_the_least_deserving_one(connected: list[Connected], victim: int | None) -> None:
    selected = AdmissionControl(CONFIG).select_eviction(Connected("new"), connected, 100)
    assert selected is (None if victim is None else connected[victim])


def test_active_peers_of_the_same_address_are_replaced_only_slowly() -> None:
    admission = AdmissionControl(CONFIG)
    new = Connected("a")
    connected = [Connected("a", 0), Connected("a", 0)]
    victims = [admission.select_eviction(new, connected, now) for now in (0, 0, ACTIVE_EVICTION_SECONDS)]
    assert victims == [connected[0], new, connected[0]]


def test_ipv6_addresses_are_grouped_by_prefix_unless_they_map_ipv4() -> None:
    assert get_address_group("2001:db8::1") == get_address_group("2001:db8::f:2") != get_address_group("2001:db8:0:1::")
    assert get_address_group("::ffff:192.0.2.1") == get_address_group("192.0.2.1") != get_address_group("192.0.2.2")


def test_third_strike_bans_for_a_minute() -> None:
    admission = AdmissionControl(CONFIG)
    assert [admission.report_misbehaviour("x", 10.0) for _ in range(MAX_STRIKES)] == [False, False, True]
    assert admission.is_banned("x", 69.9)
    assert not admission.is_banned("x", 70.0)


def test_full_ban_table_evicts_the_ban_that_expires_first() -> None:
    admission = AdmissionControl(CONFIG)
    for number in range(MAX_BANS + 1):
        admission.ban(f"peer{number}", 100.0 + number)
    assert not admission.is_banned("peer0", 50.0)
    assert admission.is_banned("peer1", 50.0)


def test_validator_name_resolves_to_all_its_peer_ids() -> None:
    admission = AdmissionControl(CONFIG)
    assert admission.get_peer_ids("b") == ("b-votes", "b-data", "b-open")
    assert admission.get_peer_ids("x") == ("x",)


@pytest.mark.parametrize(
    ("field", "value", "match"),
    [
        ("peers", (PEER, PEER), "peers"),
        ("genesis_hash", b"short", "genesis_hash"),
        ("data", None, "votes, data"),
        ("open", LocalHost(b"x", ADDRESS), "open.seed"),
        ("silence_seconds", 1.5, "silence_seconds"),
        ("min_backoff_seconds", 6.0, "min_backoff_seconds"),
    ],
)
def test_invalid_config_is_rejected_with_the_field_name(field: str, value: object, match: str) -> None:
    changed: dict[str, object] = {field: value}
    with pytest.raises(ConfigurationError, match=match):
        replace(CONFIG, **changed)  # type: ignore[arg-type]  # the table holds values of many types


def test_address_with_the_most_buffers_loses_its_peers_before_a_larger_peer_of_another_address() -> None:
    admission = AdmissionControl(replace(CONFIG, limits=PeerLimits(max_buffer_bytes=32 << 20)))
    attackers = [Connected("attacker") for _ in range(16)]
    sizes = dict.fromkeys(attackers, 2 << 20)
    assert admission.select_buffer_evictions(sizes) == []
    sizes[Connected("follower")] = 3 << 20
    assert admission.select_buffer_evictions(sizes) == attackers[:2]
