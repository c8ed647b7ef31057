"""Tests that the checker's invariants detect each kind of violation and are independent of node code."""

import subprocess
import sys
from typing import Any

import pytest

from sequencer.protocol.ethereum.state import EvmAccount
from sequencer.testing.invariants import (
    Marker,
    ObservedChain,
    ObservedDecision,
    Sample,
    check_atomicity,
    check_conservation,
    is_partial,
)

ALL = ("alpha", "beta", "gamma")
COMMITTED = "kv/1"
ABORTED = "kv/2"
COMMITTED_LATER = "kv/3"
PAID = "a/04"
MARKERS = [
    Marker("0x01", COMMITTED, ALL),
    Marker("0x02", ABORTED, ALL, must_abort=True),
    Marker("0x03", COMMITTED_LATER, ALL),
    Marker("0x04", PAID, ("evm-a", "evm-b")),
]
DECISIONS = {
    "0x01": ObservedDecision(5, True),
    "0x02": ObservedDecision(6, False),
    "0x03": ObservedDecision(9, True),
    "0x04": ObservedDecision(7, True),
}


def encode_account(balance: int) -> str:
    return "0x" + EvmAccount(1, balance).to_bytes().hex()


def make_sample() -> Sample:
    """Return the correct state at height 8."""
    rollups = {
        "alpha": {COMMITTED: "1", "balance/gold/aa": "7"},
        "beta": {COMMITTED: "1", "pool/gold-silver/gold": "2"},
        "gamma": {COMMITTED: "1", "balance/gold/aa": "3"},
    }
    evm_rollups = {name: {PAID: encode_account(1), "a/aa": encode_account(50)} for name in ("evm-a", "evm-b")}
    system = {"deposit/aa": "90", "held": "6", "burned": "4", "sequence/aa/0": "1"}
    return Sample(8, rollups, system, evm_rollups, dict.fromkeys(evm_rollups, 9))


def find_violations(sample: Sample) -> list[str]:
    totals: dict[str, int] = {}
    assert not list(check_conservation(make_sample(), totals))
    return [
        each.invariant for each in (*check_atomicity(sample, MARKERS, DECISIONS), *check_conservation(sample, totals))
    ]


def make_block(height: int, digest: str = "0xaa", commitment: str = "0xbb") -> dict[str, Any]:
    outcomes = [{"id": hex(height), "outcome": "COMMIT", "reason": ""}]
    return {"height": height, "digest": digest, "commitment": {"digest": commitment}, "outcomes": outcomes}


def test_correct_state_has_no_violation() -> None:
    assert find_violations(make_sample()) == []


@pytest.mark.parametrize(
    ("rollups", "key", "value", "invariants"),
    [
        (["gamma"], COMMITTED, None, ["atomicity"]),
        (["alpha"], ABORTED, "1", ["atomicity"]),
        (["gamma"], COMMITTED_LATER, "1", ["atomicity"]),
        (ALL, COMMITTED, None, ["atomicity"]),
        (ALL, ABORTED, "1", ["atomicity"]),
        (ALL, COMMITTED_LATER, "1", ["atomicity"]),
        (["evm-b"], PAID, None, ["atomicity", "conservation"]),
        (["evm-a"], "a/aa", encode_account(51), ["conservation"]),
        (["alpha"], "balance/gold/aa", "8", ["conservation"]),
        (["system"], "deposit/aa", "89", ["conservation"]),
    ],
)
def test_changed_or_deleted_key_is_detected(
    rollups: list[str], key: str, value: str | None, invariants: list[str]
) -> None:
    sample = make_sample()
    for rollup in rollups:
        state = (sample.rollups | sample.evm_rollups).get(rollup, sample.system)
        if value is None:
            del state[key]
        else:
            state[key] = value
    assert find_violations(sample) == invariants


def test_commit_of_a_bundle_with_a_failing_leg_is_detected() -> None:
    marker = MARKERS[0]._replace(must_abort=True)
    assert [violation.invariant for violation in check_atomicity(make_sample(), [marker], DECISIONS)] == ["atomicity"]


def test_remaining_rollups_are_checked_while_one_is_unavailable() -> None:
    sample = make_sample()
    del sample.rollups["gamma"]
    sample.is_complete = False
    assert find_violations(sample) == []
    del sample.rollups["beta"][COMMITTED]
    assert find_violations(sample) == ["atomicity"]


@pytest.mark.parametrize("block", [make_block(1, digest="0x00"), make_block(1, commitment="0x00")])
def test_different_block_or_commitment_violates_agreement(block: dict[str, Any]) -> None:
    chain = ObservedChain(0)
    assert chain.add("val0", make_block(1)) == chain.add("val1", make_block(1)) == []
    assert [violation.invariant for violation in chain.add("val2", block)] == ["agreement"]


def test_block_after_a_gap_is_not_indexed() -> None:
    chain = ObservedChain(0)
    for height in (1, 3):
        chain.add("val0", make_block(height))
    assert (chain.height, list(chain.decisions)) == (1, ["0x1"])


def test_invariants_load_no_node_code() -> None:
    program = "import sys, sequencer.testing.invariants; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    loaded = {name for name in modules if name.startswith(("sequencer", "p2p"))}
    assert loaded == {"sequencer", "sequencer.testing", "sequencer.testing.invariants"}


def test_marker_on_an_anvil_rollup_is_checked_only_once_its_bundle_is_decided() -> None:
    sample = Sample(8, {}, {}, external_chains={"a": {"key": "1"}, "b": {}})
    markers = [Marker("0x01", "key", ("a", "b"))]
    assert not list(check_atomicity(sample, markers, {}))
    assert not list(check_atomicity(sample, markers, {"0x01": ObservedDecision(9, True)}))
    for is_committed in (True, False):
        (violation,) = check_atomicity(sample, markers, {"0x01": ObservedDecision(8, is_committed)})
        assert "took effect on ['a'] of ['a', 'b']" in violation.detail


@pytest.mark.parametrize(
    ("present", "is_committed", "expected"),
    [
        ([True, True], True, False),
        ([False, False], False, False),
        ([False, False], None, False),
        ([True, True], None, False),
        ([True, False], True, True),
        ([False, True], None, True),
        ([False, False], True, True),
        ([True, True], False, True),
    ],
)
def test_bundle_is_partial_if_markers_disagree_with_each_other_or_the_outcome(
    present: list[bool], is_committed: bool | None, expected: bool
) -> None:
    assert is_partial(present, is_committed) is expected


def test_W7_exports_of_a_secured_rollup_count_at_every_stage() -> None:
    def check(balance: int, system: dict[str, str], arrived: int = 0) -> int:
        rollups = {"alpha": {"balance/gold/aa": str(arrived)}, "omega": {"balance/gold/aa": str(balance)}}
        sample = Sample(1, rollups, {"deposit/aa": "90"} | system, secured={"omega": 2})
        return len(list(check_conservation(sample, {"gold": 10, "the fee token": 90})))

    assert check(7, {"reserve/2/gold": "10", "deposit/aa": "50", "upload_deposits": "40"}) == 0
    assert check(7, {"reserve/2/gold": "7", "in_transit/gold": "3"}) == 0
    assert check(7, {"reserve/2/gold": "7"}, arrived=3) == 0
    assert check(7, {"reserve/2/gold": "7"}) == 1
    assert check(10, {"reserve/2/gold": "7"}, arrived=3) == 1
