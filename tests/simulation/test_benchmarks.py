"""The external-rollup benchmarks produce the expected figures and detect atomicity violations."""

from __future__ import annotations

import json
import sys
from random import Random

import pytest

from scripts.benchmarks import contention
from scripts.benchmarks.contention import (
    ACCOUNTS,
    HOT_ACCOUNT,
    WorkloadOptions,
    compute_ceiling_pct,
    draw_blocks,
    run_coordinator,
    sign_item,
)
from scripts.benchmarks.harness import ASSET, ExecutionHarness, get_address, make_balance_key, make_genesis
from sequencer.protocol.items.attestation import MAX_LISTED_VERDICTS
from sequencer.protocol.items.bundle import AccessMode, Leg, Operation
from sequencer.protocol.items.item import SignedBundle

pytestmark = pytest.mark.slow
ATTACKERS = range(1, 3)
OFFLINE = 3


def test_coordinator_commits_every_possible_bundle_under_contention(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["contention.py", "--json", "--heights", "5", "--plain", "15"])
    assert contention.main() == 0
    coordinator = json.loads(capsys.readouterr().out)
    assert coordinator["committed_pct"] >= coordinator["ceiling_pct"] - 1
    assert (coordinator["latency_heights_mean"], coordinator["plain_failed_pct"]) == (2.0, 0.0)


def test_harness_reports_a_missing_marker_and_unconserved_balances() -> None:
    (items,) = draw_blocks(WorkloadOptions(1, 0.5, 0, 2, 2), Random(1))
    harness = ExecutionHarness(2, ACCOUNTS + 1)
    signed = [sign_item(harness, item) for item in items]
    harness.run_block(signed)
    harness.run_empty(8)
    markers = {bundle.id: (f"kv/m/{item.number}", [1, 2]) for bundle, item in zip(signed, items, strict=True)}
    assert harness.find_violations(markers) == []
    (violation,) = harness.find_violations({signed[0].id: ("kv/unwritten", [1, 2])})
    assert violation.startswith("kv/unwritten:")
    harness.genesis = make_genesis(2, ACCOUNTS + 2)
    assert [line.split(":")[0] for line in harness.find_violations({})] == ["r1", "r2", "fee balances"]


def test_executors_without_lag_decide_at_the_next_height() -> None:
    blocks = draw_blocks(WorkloadOptions(3, 0.5, 5, 5, 3), Random(1))
    line = run_coordinator(blocks, 0, 3).to_json(compute_ceiling_pct(blocks))
    assert line["latency_heights_mean"] == 1.0


@pytest.mark.parametrize("lag", [0, 3, 4])
def test_A13_bundle_blocked_by_an_offline_rollup_does_not_suspend_a_live_rollup(lag: int) -> None:
    """When the blocker times out, its dependant has three heights left, which lagging executors cannot meet."""
    harness = ExecutionHarness(3, ATTACKERS.stop, lag=lag, offline=(OFFLINE,))
    within = harness.genesis.item_rules.min_decide_within
    harness.run_block([sign_blocker(harness, within)])
    for _ in range(2):
        harness.run_block([])
    account = ATTACKERS[1]
    harness.run_block([harness.make_bundle(account, (make_hot_leg(account, 1),), within)])
    harness.run_empty(2 * within)
    assert [harness.validator.is_suspended(rollup) for rollup in (1, 2, OFFLINE)] == [False, False, True]


def make_hot_leg(account: int, rollup: int) -> Leg:
    access = sorted((make_balance_key(number), AccessMode.WRITE) for number in (account, HOT_ACCOUNT))
    payment = Operation("transfer", (ASSET, get_address(HOT_ACCOUNT), 1))
    return Leg(rollup, get_address(account), (), (payment,), tuple(access))


def sign_blocker(harness: ExecutionHarness, within: int) -> SignedBundle:
    """Return a bundle that touches rollup 1's hot account and the offline rollup."""
    account = ATTACKERS[0]
    access = (("kv/x", AccessMode.WRITE),)
    offline_leg = Leg(OFFLINE, get_address(account), (), (Operation("set", ("kv/x", 1)),), access)
    return harness.make_bundle(account, (make_hot_leg(account, 1), offline_leg), within)


def test_A14_block_that_needs_several_lists_is_decided_in_time() -> None:
    harness = ExecutionHarness(1, 2, lag=2)
    within = harness.genesis.item_rules.min_decide_within
    signer = get_address(1)
    legs = [
        Leg(1, signer, (), (Operation("set", (f"kv/{number}", 1)),), ((f"kv/{number}", AccessMode.WRITE),))
        for number in range(2 * MAX_LISTED_VERDICTS + 1)
    ]
    harness.run_block([harness.make_bundle(1, (leg,), within) for leg in legs])
    harness.run_empty(within)
    assert {decision.reason for _, decision in harness.decisions.values()} == {""}
    assert len(harness.decisions) == len(legs)
