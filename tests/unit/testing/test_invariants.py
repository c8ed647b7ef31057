"""Tests that the checker's invariants detect each kind of violation and are independent of node code."""

import subprocess
import sys
from typing import Any

import pytest

from sequencer.protocol.ethereum.state import EvmAccount
from sequencer.testing.invariants import (
    ObservedChain,
    Sample,
    check_conservation,
    is_partial,
)

PAID = "a/04"


def encode_account(balance: int) -> str:
    return "0x" + EvmAccount(1, balance).to_bytes().hex()


def make_sample() -> Sample:
    """Return the correct state at height 8."""
    rollups = {
        "alpha": {"balance/gold/aa": "7"},
        "beta": {"pool/gold-silver/gold": "2"},
        "gamma": {"balance/gold/aa": "3"},
    }
    evm_rollups = {name: {PAID: encode_account(1), "a/aa": encode_account(50)} for name in ("evm-a", "evm-b")}
    system = {"deposit/aa": "90", "held": "6", "burned": "4", "sequence/aa/0": "1"}
    return Sample(8, rollups, system, evm_rollups, dict.fromkeys(evm_rollups, 9))


def find_violations(sample: Sample) -> list[str]:
    totals: dict[str, int] = {}
    assert not list(check_conservation(make_sample(), totals))
    return [violation.invariant for violation in check_conservation(sample, totals)]


def make_block(height: int, digest: str = "0xaa", commitment: str = "0xbb") -> dict[str, Any]:
    outcomes = [{"id": hex(height), "outcome": "COMMIT", "reason": ""}]
    return {
        "height": height,
        "digest": digest,
        "commitment": {"digest": commitment},
        "time_ms": 0,
        "results": [],
        "outcomes": outcomes,
    }


def test_correct_state_has_no_violation() -> None:
    assert find_violations(make_sample()) == []


@pytest.mark.parametrize(
    ("rollup", "key", "value"),
    [
        ("evm-b", PAID, encode_account(0)),
        ("evm-a", "a/aa", encode_account(51)),
        ("alpha", "balance/gold/aa", "8"),
        ("system", "deposit/aa", "89"),
    ],
)
def test_changed_balance_violates_conservation(rollup: str, key: str, value: str) -> None:
    sample = make_sample()
    state = (sample.rollups | sample.evm_rollups).get(rollup, sample.system)
    state[key] = value
    assert find_violations(sample) == ["conservation"]


def test_unavailable_rollup_does_not_violate_conservation() -> None:
    sample = make_sample()
    del sample.rollups["gamma"]
    sample.is_complete = False
    assert find_violations(sample) == []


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
