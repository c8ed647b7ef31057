"""The external-rollup benchmarks produce the expected figures and detect atomicity violations."""

from __future__ import annotations

import json
import sys
from random import Random

import pytest

from scripts.benchmarks import attacks, contention
from scripts.benchmarks.baselines import BASELINES, run_design
from scripts.benchmarks.contention import run_coordinator, sign_item
from scripts.benchmarks.harness import ExecutionHarness, get_address, make_genesis
from scripts.benchmarks.workload import ACCOUNTS, WorkloadOptions, compute_ceiling_pct, draw_blocks
from sequencer.protocol.items.bundle import AccessMode, Leg, Operation
from sequencer.protocol.items.item import SignedBundle
from sequencer.replica.attestation.attestation_pool import MAX_VERIFIED_PER_EXECUTOR

pytestmark = pytest.mark.slow


def test_coordinator_commits_more_bundles_than_every_baseline_under_contention(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["contention.py", "--json", "--heights", "5", "--plain", "15"])
    assert contention.main() == 0
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [line["design"] for line in lines] == ["coordinator", *BASELINES]
    coordinator = lines[0]
    assert coordinator["committed_pct"] >= coordinator["ceiling_pct"] - 1
    assert (coordinator["latency_heights_mean"], coordinator["plain_failed_pct"]) == (2.0, 0.0)
    assert all(line["committed_pct"] < coordinator["committed_pct"] for line in lines[1:])


def test_baseline_commit_rates_match_the_recorded_figures() -> None:
    committed = dict.fromkeys(BASELINES, 0.0)
    for seed in range(6):
        blocks = draw_blocks(WorkloadOptions(40, 0.5, 30, 10, 3), Random(seed))
        for name in BASELINES:
            tally = run_design(name, blocks, 1, contention.DECIDE_WITHIN)
            committed[name] += 100 * tally.committed / tally.bundles / 6
    expected = {"nowait": 59.5, "defer": 58.0, "wound": 42.2, "queue_decided": 53.8}
    assert committed == {name: pytest.approx(figure, abs=2.5) for name, figure in expected.items()}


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


@pytest.mark.parametrize(
    ("run", "heights"),
    [(attacks.run_misprediction, 5), (attacks.run_offline_rollup, 10)],
    ids=["misprediction", "offline_rollup"],
)
def test_A13_A14_attack_aborts_honest_bundles_unless_its_defence_is_enabled(run: attacks.Run, heights: int) -> None:
    undefended, _ = run(heights, Random(1), False)
    defended, violations = run(heights, Random(1), True)
    assert violations == []
    assert float(str(undefended["committed_pct"])) < float(str(defended["committed_pct"])) - 5
    assert float(str(defended["committed_pct"])) >= float(str(defended["ceiling_pct"])) - 100 / heights - 1


@pytest.mark.parametrize("lag", [0, 3, 4])
def test_A13_bundle_blocked_by_an_offline_rollup_does_not_suspend_a_live_rollup(lag: int) -> None:
    """When the blocker times out, its dependant has three heights left, which lagging executors cannot meet."""
    harness = ExecutionHarness(3, attacks.ATTACKERS.stop, lag=lag, offline=(attacks.OFFLINE,))
    within = harness.genesis.item_rules.min_decide_within
    harness.run_block([sign_blocker(harness, within)])
    for _ in range(2):
        harness.run_block([])
    account = attacks.ATTACKERS[1]
    harness.run_block([harness.make_bundle(account, (attacks.make_hot_leg(account, 1),), within)])
    harness.run_empty(2 * within)
    assert [harness.validator.is_suspended(rollup) for rollup in (1, 2, attacks.OFFLINE)] == [False, False, True]


def sign_blocker(harness: ExecutionHarness, within: int) -> SignedBundle:
    """Return a bundle that touches rollup 1's hot account and the offline rollup."""
    account = attacks.ATTACKERS[0]
    access = (("kv/x", AccessMode.WRITE),)
    offline_leg = Leg(attacks.OFFLINE, get_address(account), (), (Operation("set", ("kv/x", 1)),), access)
    return harness.make_bundle(account, (attacks.make_hot_leg(account, 1), offline_leg), within)


def test_A14_bundles_beyond_the_per_block_verification_limit_are_decided_in_time() -> None:
    """If excess votes were dropped, their retransmission would come too late and the rollup would be suspended."""
    harness = ExecutionHarness(1, 2, lag=2)
    within = harness.genesis.item_rules.min_decide_within
    signer = get_address(1)
    legs = [
        Leg(1, signer, (), (Operation("set", (f"kv/{number}", 1)),), ((f"kv/{number}", AccessMode.WRITE),))
        for number in range(MAX_VERIFIED_PER_EXECUTOR + 1)
    ]
    harness.run_block([harness.make_bundle(1, (leg,), within) for leg in legs])
    harness.run_empty(within)
    assert {decision.reason for _, decision in harness.decisions.values()} == {""}
    assert (len(harness.decisions), harness.pool.counters.postponed) == (len(legs), 0)
