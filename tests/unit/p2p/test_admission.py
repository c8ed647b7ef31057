"""Known peers are served always, strangers up to a bound, and the banned not at all."""

from __future__ import annotations

from dataclasses import replace

import pytest

from p2p.admission import AdmissionControl
from p2p.errors import ConfigurationError
from p2p.network import LocalHost, NetworkConfig, RemoteHost, RemotePeer
from p2p.protocols import GOSSIP_MESSAGE_COST_BYTES, MAX_BANS, MAX_STRIKES
from p2p.rate_limit import OriginBudget

ADDRESS = "/ip4/127.0.0.1/tcp/1"
PEER = RemotePeer("b", RemoteHost("b-votes", ADDRESS), RemoteHost("b-data", ADDRESS), RemoteHost("b-open", ADDRESS))
LOCAL = LocalHost(bytes(32), ADDRESS)
CONFIGURATION = NetworkConfig("a", b"network1", LOCAL, LOCAL, LOCAL, (PEER,), frozenset({"friend"}), 2)


def test_peer_is_known_only_on_its_own_channel() -> None:
    """An open peer id is a stranger on the votes host."""
    admission = AdmissionControl(CONFIGURATION)
    assert admission.get_name("votes", "b-votes") == "b"
    assert admission.get_name("votes", "b-open") is None


def test_strangers_above_the_bound_are_refused_and_allowed_ids_are_not_counted() -> None:
    """The extra allowed ids take no stranger's place and always find one."""
    admission = AdmissionControl(CONFIGURATION)
    assert admission.has_capacity_for("x", ["y", "friend"])
    assert not admission.has_capacity_for("x", ["y", "z"])
    assert admission.has_capacity_for("friend", ["y", "z"])


def test_third_bad_item_bans_for_a_minute() -> None:
    """Two are forgiven; the ban ends."""
    admission = AdmissionControl(CONFIGURATION)
    assert [admission.report_misbehaviour("x", 10.0) for _ in range(MAX_STRIKES)] == [False, False, True]
    assert admission.is_banned("x", 69.9)
    assert not admission.is_banned("x", 70.0)


def test_table_of_bans_is_bounded() -> None:
    """Above the bound the ban that ends first goes."""
    admission = AdmissionControl(CONFIGURATION)
    for number in range(MAX_BANS + 1):
        admission.ban(f"peer{number}", 100.0 + number)
    assert not admission.is_banned("peer0", 50.0)
    assert admission.is_banned("peer1", 50.0)


def test_name_stands_for_all_peer_ids_of_a_peer() -> None:
    """A ban by name closes all three hosts; anything else is a peer id."""
    admission = AdmissionControl(CONFIGURATION)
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
def test_contradictory_configuration_is_refused_by_field(field: str, value: object, match: str) -> None:
    """The error names the field."""
    changed: dict[str, object] = {field: value}
    with pytest.raises(ConfigurationError, match=match):
        replace(CONFIGURATION, **changed)  # type: ignore[arg-type]  # the table holds values of many types


def test_origin_above_its_budget_waits_for_time() -> None:
    """A burst passes, the next message does not, and a second later it does."""
    cost = GOSSIP_MESSAGE_COST_BYTES + 100
    budget = OriginBudget(bytes_per_second=cost, burst_bytes=2 * cost)
    assert [budget.take("x", 100, 0.0) for _ in range(3)] == [True, True, False]
    assert budget.take("y", 100, 0.0)
    assert budget.take("x", 100, 1.0)
