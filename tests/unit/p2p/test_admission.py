"""Admission of peers, bans, and validation of the network configuration."""

from __future__ import annotations

from dataclasses import replace

import pytest

from p2p.admission import AdmissionControl
from p2p.errors import ConfigurationError
from p2p.network import LocalHost, NetworkConfig, RemoteHost, RemotePeer
from p2p.protocols import MAX_BANS, MAX_STRIKES

ADDRESS = "/ip4/127.0.0.1/tcp/1"
PEER = RemotePeer("b", RemoteHost("b-votes", ADDRESS), RemoteHost("b-data", ADDRESS), RemoteHost("b-open", ADDRESS))
LOCAL = LocalHost(bytes(32), ADDRESS)
CONFIG = NetworkConfig("a", b"network1", LOCAL, LOCAL, LOCAL, (PEER,), frozenset({"allowed"}), 2)


def test_validator_peer_id_is_recognized_only_on_its_own_channel() -> None:
    admission = AdmissionControl(CONFIG)
    assert admission.get_name("votes", "b-votes") == "b"
    assert admission.get_name("votes", "b-open") is None


def test_peer_limit_applies_to_untrusted_peers_but_not_to_allowed_peers() -> None:
    admission = AdmissionControl(CONFIG)
    assert admission.has_capacity_for("x", ["y", "allowed"])
    assert not admission.has_capacity_for("x", ["y", "z"])
    assert admission.has_capacity_for("allowed", ["y", "z"])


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
        ("name", "b", "peers"),
        ("peers", (PEER, PEER), "peers"),
        ("network_id", b"short", "network_id"),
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
