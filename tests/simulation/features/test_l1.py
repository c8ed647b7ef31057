"""Runs with a simulated L1 execute its finalized inbox, and the checkers notice when they do not (B2, B4, B5)."""

from collections import Counter

import pytest

from sequencer.testing.simulation import l1
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import run_seed
from sequencer.testing.simulation.simulator import Simulation
from tests.support.tools import needs_engine

QUIET = SimulationOptions(l1="always", faults=())


def test_B4_B7_entries_of_every_kind_run_despite_outages_reorganizations_and_a_byzantine_validator() -> None:
    fired = Counter[str]()
    expected = {"l1_deposit", "l1_forced_item", "l1_checkpoint", "l1_outage", "l1_reorganization"}
    for seed in range(52, 72):
        result = run_seed(seed, SimulationOptions(l1="always", byzantine=1))
        assert result.violations == ()
        fired.update(result.fired)
        if expected <= fired.keys():
            break
    assert expected <= fired.keys()


@pytest.mark.release
def test_B4_quorum_that_reads_unfinalized_blocks_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    start = l1.SimulatedL1.start
    monkeypatch.setattr(l1.SimulatedL1, "start", lambda self, nodes, _: start(self, nodes, range(len(nodes))))
    monkeypatch.setattr(l1, "FINALITY_DEPTH", 100)
    assert {violation.rule for violation in Simulation(50, QUIET).run().violations} == {"B4"}


@pytest.mark.release
def test_B5_lost_deposit_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.execution.transfers.reserves.record_withdrawal", lambda *_: None)
    assert "B5" in {violation.rule for violation in Simulation(50, QUIET).run().violations}


@pytest.mark.release
@needs_engine
def test_B5_B8_deposits_fund_evm_users_whose_traffic_runs_beside_forced_transactions() -> None:
    result = Simulation(50, SimulationOptions(l1="always", evm="always", faults=())).run()
    assert result.violations == ()
    assert result.evm["transactions_committed"] > result.evm["forced"] > 0
