"""Short campaigns (ranges of seeds) with all faults enabled, and the reporting of their results."""

import gc
from contextlib import AbstractContextManager

import pytest

from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import Campaign, CampaignResult, run_seed, simulate
from sequencer.testing.simulation.simulator import compute_event_limit


def run_campaign(validators: int, first_seed: int, end_seed: int, powers: tuple[int, ...] = ()) -> CampaignResult:
    options = SimulationOptions(validators, powers)
    result = simulate(Campaign(first_seed, end_seed, options))
    assert result.violations == []
    return result


def test_I9_four_validators_make_progress_without_a_violation_or_evidence() -> None:
    result = run_campaign(4, 0, 4)
    summary = result.to_json()
    assert summary["median_heights"] >= 30  # type: ignore[operator] # JSON values are objects
    assert result.transactions_final >= 100 * result.seeds * 0.9
    assert result.bundles_committed > 0
    assert result.bundles_aborted > 0
    assert result.evidence == 0


def test_unequal_powers_cause_no_violation() -> None:
    run_campaign(4, 0, 1, powers=(1, 2, 3, 4))


@pytest.mark.release
def test_event_limit_allows_for_quadratic_message_growth() -> None:
    count = run_seed(0, SimulationOptions(plan=())).event_count
    for validators in (4, 40, 128):
        assert compute_event_limit(validators) > 5 * count * (validators / 4) ** 2


def test_fault_is_ineffective_if_it_fires_in_under_half_of_at_least_200_seeds() -> None:
    result = CampaignResult()
    result.seeds_enabled.update({"effective": 300, "ineffective": 300, "rare": 199})
    result.seeds_fired.update({"effective": 150, "ineffective": 149, "rare": 0})
    assert result.get_ineffective() == ["ineffective"]


def test_garbage_collection_is_restored_after_an_exception() -> None:

    def mutate() -> AbstractContextManager[object]:
        assert not gc.isenabled()
        raise LookupError("no such bug")

    with pytest.raises(LookupError):
        run_seed(0, SimulationOptions(), mutate)
    assert gc.isenabled()
    assert gc.get_freeze_count() == 0


@pytest.mark.parametrize(
    ("validators", "byzantine"), [(5, 0), (5, 1), (7, 0), pytest.param(10, 3, marks=pytest.mark.release)]
)
def test_committee_with_tolerated_faults_violates_no_invariant(validators: int, byzantine: int) -> None:
    """test_byzantine.py has one Byzantine validator in four, and two in seven."""
    assert run_seed(0, SimulationOptions(validators, byzantine=byzantine)).violations == ()
