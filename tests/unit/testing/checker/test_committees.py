"""The checker compares the nodes' committees and counts their changes."""

from typing import Any

from sequencer.testing.checker.committees import CommitteeHistory


def make_committee(epoch: int, **keys: int) -> dict[str, Any]:
    validators = [{"account": account, "public_key": key} for account, key in keys.items()]
    return {"epoch": epoch, "validators_hash": str(keys), "validators": validators}


def make_stakes(height: int, is_jailed: bool = False, is_slashed: bool = False) -> dict[str, Any]:
    stake = {"account": "a", "name": "val0", "is_jailed": is_jailed, "is_slashed": is_slashed}
    return {"height": height, "stakes": [stake]}


def test_changes_are_counted_once_in_whatever_order_nodes_report_them() -> None:
    history = CommitteeHistory(["val0"])
    committees = [make_committee(5, b=2, c=1, d=1), make_committee(3, a=1, b=1), make_committee(4, a=1, b=2)]
    for committee in committees * 2:
        assert not list(history.add_committee("val0", 1, committee))
    for height, is_jailed in ((1, False), (5, True), (4, False), (6, True), (7, False), (9, True)):
        assert not list(history.add_stakes(make_stakes(height, is_jailed)))
    assert history.count_changes() == {"epochs": 2, "joins": 2, "departures": 1, "rotations": 1, "jailings": 2}


def test_different_committees_in_one_epoch_violate_agreement() -> None:
    history = CommitteeHistory(["val0", "val1"])
    assert not list(history.add_committee("val0", 1, make_committee(3, a=1)))
    (violation,) = history.add_committee("val1", 1, make_committee(3, a=2))
    assert violation.detail == "val0 and val1 have different committees in epoch 3"


def test_slashing_is_a_violation_only_for_an_honest_validator() -> None:
    stakes = make_stakes(1, is_slashed=True)
    assert [each.invariant for each in CommitteeHistory(["val0"]).add_stakes(stakes)] == ["agreement"]
    assert not list(CommitteeHistory(["val1"]).add_stakes(stakes))
