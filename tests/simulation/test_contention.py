"""The scripts about contention and attacks say what the product does, and notice what it must not do."""

from __future__ import annotations

import json
import sys
from random import Random

import pytest

from scripts import attacks, contention
from scripts.contention import run_ours, sign_item
from scripts.contention_designs import COMPARATORS, run_design
from scripts.contention_workload import ACCOUNTS, Shape, compute_ceiling_pct, draw_blocks
from scripts.split_network import SplitNetwork, get_address, make_split_genesis
from sequencer.interop.attestation_pool import MAX_VERIFIED_PER_EXECUTOR
from sequencer.types.bundle import AccessMode, Leg, Operation
from sequencer.types.item import SignedBundle


def test_contention_prints_one_line_per_design_and_ours_loses_nothing(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Everything that no leg refuses commits, two heights later; no plain transaction fails."""
    monkeypatch.setattr(sys, "argv", ["contention.py", "--json", "--heights", "5", "--plain", "15"])
    assert contention.main() == 0
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [line["design"] for line in lines] == ["ours", *COMPARATORS]
    ours = lines[0]
    assert ours["committed_pct"] >= ours["ceiling_pct"] - 1
    assert (ours["latency_heights_mean"], ours["plain_failed_pct"]) == (2.0, 0.0)
    assert all(line["committed_pct"] < ours["committed_pct"] for line in lines[1:])


def test_contention_comparators_come_out_near_the_study() -> None:
    """Means over six seeds at hot 0.5 and lag 1, against what the study measured."""
    committed = dict.fromkeys(COMPARATORS, 0.0)
    for seed in range(6):
        blocks = draw_blocks(Shape(40, 0.5, 30, 10, 3), Random(seed))
        for name in COMPARATORS:
            tally = run_design(name, blocks, 1, contention.DECIDE_WITHIN)
            committed[name] += 100 * tally.committed / tally.bundles / 6
    study = {"nowait": 59.5, "defer": 58.0, "wound": 42.2, "queue_decided": 53.8}
    assert committed == {name: pytest.approx(figure, abs=2.5) for name, figure in study.items()}


def test_contention_notices_a_bundle_that_shows_on_one_rollup_only() -> None:
    """Control: a marker that is missing where its bundle committed, and money that is gone, are both told."""
    (items,) = draw_blocks(Shape(1, 0.5, 0, 2, 2), Random(1))
    network = SplitNetwork(2, ACCOUNTS + 1)
    signed = [sign_item(network, item) for item in items]
    network.run_block(signed)
    network.run_empty(8)
    markers = {bundle.id: (f"kv/m/{item.number}", [1, 2]) for bundle, item in zip(signed, items, strict=True)}
    assert network.find_broken(markers) == []
    assert network.find_broken({signed[0].id: ("kv/nobody", [1, 2])}) == ["kv/nobody shows against its outcome"]
    network.genesis = make_split_genesis(2, ACCOUNTS + 2)
    assert [line.split(":")[0] for line in network.find_broken({})] == ["r1", "r2", "deposits"]


def test_contention_runs_without_lag() -> None:
    """Executors that keep up decide at the next height."""
    blocks = draw_blocks(Shape(3, 0.5, 5, 5, 3), Random(1))
    line = run_ours(blocks, 0, 3).to_json(compute_ceiling_pct(blocks))
    assert line["latency_heights_mean"] == 1.0


@pytest.mark.parametrize(
    ("run", "heights"), [(attacks.run_misprediction, 5), (attacks.run_dead_rollup, 10)], ids=["misprediction", "dead"]
)
def test_attack_is_cured_by_the_rule_and_by_nothing_else(run: attacks.Run, heights: int) -> None:
    """Without the rule honest bundles are lost; with it all but the first few commit."""
    sick, _ = run(heights, Random(1), False)
    cured, broken = run(heights, Random(1), True)
    assert broken == []
    assert float(str(sick["committed_pct"])) < float(str(cured["committed_pct"])) - 5
    assert float(str(cured["committed_pct"])) >= float(str(cured["ceiling_pct"])) - 100 / heights - 1


@pytest.mark.parametrize("lag", [0, 3, 4])
def test_A13_bundle_that_waits_for_the_dead_suspends_no_living_rollup(lag: int) -> None:
    """What stands behind it has three heights left when it times out; with a faulty leader a verdict needs more."""
    network = SplitNetwork(3, attacks.ATTACKERS.stop, lag=lag, dead=(attacks.DEAD,))
    within = network.genesis.item_rules.min_decide_within
    network.run_block([sign_hostage(network, within)])
    for _ in range(2):
        network.run_block([])
    account = attacks.ATTACKERS[1]
    network.run_block([network.make_bundle(account, (attacks.make_hot_leg(account, 1),), within)])
    network.run_empty(2 * within)
    assert [network.validator.is_suspended(rollup) for rollup in (1, 2, attacks.DEAD)] == [False, False, True]


def sign_hostage(network: SplitNetwork, within: int) -> SignedBundle:
    """Return a bundle on a hot account that the dead never answer."""
    account = attacks.ATTACKERS[0]
    access = (("kv/x", AccessMode.WRITE),)
    silent = Leg(attacks.DEAD, get_address(account), (), (Operation("set", ("kv/x", 1)),), access)
    return network.make_bundle(account, (attacks.make_hot_leg(account, 1), silent), within)


def test_A14_more_bundles_than_votes_are_verified_between_two_blocks_are_decided_in_time() -> None:
    """What is said beyond that number is lost, and repeated when it is too late: a living rollup would be suspended."""
    network = SplitNetwork(1, 2, lag=2)
    within = network.genesis.item_rules.min_decide_within
    signer = get_address(1)
    legs = [
        Leg(1, signer, (), (Operation("set", (f"kv/{number}", 1)),), ((f"kv/{number}", AccessMode.WRITE),))
        for number in range(MAX_VERIFIED_PER_EXECUTOR + 1)
    ]
    network.run_block([network.make_bundle(1, (leg,), within) for leg in legs])
    network.run_empty(within)
    assert {decision.reason for _, decision in network.decisions.values()} == {""}
    assert (len(network.decisions), network.pool.counters.postponed) == (len(legs), 0)
