"""Quorum thresholds and the leader schedule under equal and unequal voting power."""

from itertools import combinations

import pytest

from sequencer.protocol.committee import Committee, Validator
from sequencer.protocol.errors import LocalError
from tests.support.core.committee import make_signer, name_digest

QUORUM_SIZES = {1: 1, 2: 2, 3: 3, 4: 3, 5: 4, 6: 5, 7: 5, 8: 6, 9: 7, 10: 7}
WEAK_QUORUM_SIZES = {1: 1, 2: 1, 3: 1, 4: 2, 5: 2, 6: 2, 7: 3, 8: 3, 9: 3, 10: 4}


def make_committee(*powers: int, seed: str = "seed") -> Committee:
    members = tuple(Validator(f"v{i}", make_signer(i).public_key, power) for i, power in enumerate(powers))
    return Committee(0, members, name_digest(seed))


@pytest.mark.parametrize(("size", "threshold"), QUORUM_SIZES.items())
def test_G1_quorum_threshold_for_equal_power(size: int, threshold: int) -> None:
    committee = make_committee(*(1,) * size)
    assert (committee.is_quorum(range(threshold)), committee.is_quorum(range(threshold - 1))) == (True, False)


@pytest.mark.parametrize(("size", "threshold"), WEAK_QUORUM_SIZES.items())
def test_G1_weak_quorum_threshold_for_equal_power(size: int, threshold: int) -> None:
    committee = make_committee(*(1,) * size)
    assert (committee.is_weak_quorum(range(threshold)), committee.is_weak_quorum(range(threshold - 1))) == (True, False)


@pytest.mark.parametrize(
    "powers", [(1,) * n for n in range(1, 9)] + [(5, 1, 1), (3, 2, 2, 2), (10, 1, 1, 1, 1), (7, 7, 7, 1)]
)
def test_G1_any_two_quorums_share_an_honest_validator(powers: tuple[int, ...]) -> None:
    committee = make_committee(*powers)
    sets = [set(c) for k in range(len(powers) + 1) for c in combinations(range(len(powers)), k)]
    quorums = [s for s in sets if committee.is_quorum(s)]
    assert all(committee.get_power(a & b) > committee.fault_power for a in quorums for b in quorums)


@pytest.mark.parametrize("powers", [(1, 1, 1, 1), (1,) * 7, (3, 2, 2, 2), (10, 1, 1, 1, 1), (100, 1)])
def test_G1_honest_validators_alone_form_a_quorum(powers: tuple[int, ...]) -> None:
    committee = make_committee(*powers)
    faulty = [i for i in range(len(powers)) if powers[i] <= committee.fault_power]
    assert all(committee.is_quorum(j for j in range(len(powers)) if j != i) for i in faulty)


@pytest.mark.parametrize("size", [1, 2, 3, 4, 7, 10])
def test_E7_equal_validators_each_lead_once_in_any_n_views(size: int) -> None:
    committee = make_committee(*(1,) * size)
    assert all(len({committee.get_leader(v) for v in range(s, s + size)}) == size for s in range(1, 40))


@pytest.mark.parametrize("powers", [(1,) * 4, (1,) * 7, (1,) * 10, (4, 2, 1, 1), (3, 3, 2, 2, 1, 1)])
def test_T1_no_faulty_set_leads_more_consecutive_views_than_the_bound(powers: tuple[int, ...]) -> None:
    committee = make_committee(*powers)
    sets = [set(c) for k in range(1, len(powers)) for c in combinations(range(len(powers)), k)]
    faulty = [s for s in sets if committee.get_power(s) <= committee.fault_power]
    leaders = [committee.get_leader(view) for view in range(16 * len(powers) * 2)]
    longest = 0
    for chosen in faulty:
        run = 0
        for leader in leaders:
            run = run + 1 if leader in chosen else 0
            longest = max(longest, run)
    assert longest <= committee.max_faulty_leader_run


def test_lookup_of_an_unknown_validator_name_raises() -> None:
    with pytest.raises(LocalError):
        make_committee(1).get_index("unknown")


def test_committee_digest_covers_voting_power() -> None:
    assert make_committee(1, 1).digest != make_committee(1, 2).digest
