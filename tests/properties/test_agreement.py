"""Consensus is safe against a Byzantine validator and crashes, and live once the faults stop."""

from collections.abc import Callable, Iterable

import pytest

from sequencer.ordering.consensus import voting_rules
from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.protocol.committee import Committee
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import ValidatorIndex, View
from tests.support.core.consensus_adversary import BYZANTINE, AdversarialRun, HonestValidator

SEEDS = 30
CONTROL_SEEDS = 200
"""The number of seeds within which each mutant must be caught."""


@pytest.mark.parametrize("seed", range(SEEDS))
def test_I1_I2_I3_I4_I7_I9_I12_agreement_survives_a_byzantine_validator_and_crashes(seed: int) -> None:
    assert run_seed(seed) == []


def test_X1_X2_X3_X4_each_kind_of_equivocation_is_proven_against_the_byzantine_validator_only() -> None:
    proven: set[tuple[str, int]] = set()
    for seed in range(12):
        run = AdversarialRun(seed)
        run.run()
        proven |= {(kind.rule, signer) for (kind, signer, _), is_valid in run.proven.items() if is_valid}
    assert {signer for _, signer in proven} == {BYZANTINE}
    assert {rule for rule, _ in proven} >= {"X1", "X2", "X3", "X4"}


def finalize_whenever(record: ViewRecord, current_view: View, finalized_view: View, highest_logged_view: View) -> bool:
    """Mutant: allow a finalize vote at any time, even after a nullify vote (V12)."""
    return record.view > finalized_view and RecordKind.FINALIZE not in record.signed


def is_quorum_of_two(committee: Committee, signers: Iterable[ValidatorIndex]) -> bool:
    """Mutant: two of four validators form a quorum."""
    return committee.get_power(signers) >= 2


def lose_headers(validator: HonestValidator) -> None:
    """Mutant: logged headers do not survive a crash."""
    validator.headers.clear()


def lose_log(validator: HonestValidator) -> None:
    """Mutant: the vote log does not survive a crash."""
    validator.log.clear()
    validator.certificates.clear()


@pytest.mark.release
@pytest.mark.parametrize(
    ("owner", "name", "mutant"),
    [
        (voting_rules, "may_finalize", finalize_whenever),
        (Committee, "is_quorum", is_quorum_of_two),
        (HonestValidator, "read_disk", lose_log),
        (HonestValidator, "read_disk", lose_headers),
    ],
    ids=["finalize after nullify", "quorum of two", "log lost", "headers lost"],
)
def test_mutant_is_caught_by_some_seed(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, mutant: Callable[..., object]
) -> None:
    monkeypatch.setattr(owner, name, mutant)
    assert any(run_seed(seed) for seed in range(CONTROL_SEEDS))


def run_seed(seed: int) -> list[str]:
    """Run one seed and return its safety and liveness violations."""
    run = AdversarialRun(seed)
    try:
        run.run()
        found = run.find_violations()
        return found if found or run.heal() else ["no progress after the faults stopped"]
    except InvariantViolation as error:
        return [str(error)]
