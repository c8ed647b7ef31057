"""The limits on unproven power (K1d), and jailing (K5). `StakingChain` also compares each block with the spec."""

from collections import Counter
from collections.abc import Collection
from dataclasses import replace

import pytest

from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.startup import restore_engine
from sequencer.execution.extensions.staking.election import scale_to_powers
from sequencer.execution.extensions.staking.service import count_leaders
from sequencer.protocol.codec import U32_MAX
from tests.support.core.execution import make_child
from tests.support.core.staking import UNIT, KeyNames, StakingChain, make_staking_genesis


def make_chain(size: int, jail_min_views: int = 4) -> StakingChain:
    return StakingChain(make_staking_genesis((1,) * size, jail_min_views=jail_min_views))


def can_halt(powers: dict[str, int], names: Collection[str]) -> bool:
    return 3 * sum(powers.get(name, 0) for name in names) >= sum(powers.values())


def list_names(*owners: int) -> list[str]:
    return [f"v{owner}" for owner in owners]


@pytest.mark.parametrize("size", [1, 3, 4, 7])
def test_K1d_newcomers_that_never_sign_get_at_most_a_fifth_of_the_power_whatever_they_bond(size: int) -> None:
    chain = make_chain(size, jail_min_views=10**9)
    absent = list_names(7, 8, 9)
    for owner, units in ((7, 2), (8, 9), (9, 9_000)):
        chain.join(owner, units)
    for _ in range(6):
        powers = chain.serve_epochs(offline=absent)
        assert 0 < 5 * sum(powers.get(name, 0) for name in absent) <= sum(powers.values())


def test_K1d_newcomer_and_offline_validator_cannot_halt_the_chain_together() -> None:
    chain = make_chain(4)
    chain.serve_epochs(offline=["v0"])
    chain.join(4, 9)
    for _ in range(4):
        assert not can_halt(chain.serve_epochs(offline=["v0", "v4"]), ["v0", "v4"])


def test_K1d_incumbent_grows_by_a_quarter_of_the_proven_stake_every_two_epochs_while_it_signs() -> None:
    chain = make_chain(4)
    counted = []
    chain.run(0, "bond", 9_000 * UNIT)
    for _ in range(5):
        chain.serve_epochs()
        counted.append(chain.get_service(0).next / UNIT)
    assert counted == [2, 2, 3.25, 3.25, 4.8125]


def test_K1d_incumbent_that_is_offline_or_changes_its_key_gets_no_increase() -> None:
    chain = make_chain(4)
    chain.run(0, "bond", UNIT)
    assert chain.serve_epochs(offline=["v0"])["v0"] == 1
    chain = make_chain(4)
    assert chain.run(0, "bond", UNIT) == chain.set_keys(0, KeyNames.of("new")) == ""
    assert [chain.serve_epochs()["v0"] for _ in range(3)] == [1, 1, 2]


def test_K1d_key_changes_take_turns_and_leave_all_shares_unchanged() -> None:
    chain = make_chain(7)
    for owner in range(7):
        assert chain.set_keys(owner, KeyNames.of(f"new {owner}")) == ""
    old_keys = {each.public_key for each in chain.genesis.validators}
    changed = []
    for _ in range(7):
        assert set(chain.serve_epochs().values()) == {1}
        elected = chain.engine.state.committees.get_committee(chain.epoch + 1).validators
        changed.append(sum(each.public_key not in old_keys for each in elected))
    assert changed == [2, 2, 4, 4, 6, 6, 7]


def test_K1d_validator_that_changes_its_key_in_every_epoch_does_not_starve_another_change() -> None:
    chain = make_chain(4)
    chain.set_keys(3, KeyNames.of("wanted"), "renamed")
    for epoch in range(3):
        chain.set_keys(0, KeyNames.of(f"again {epoch}"))
        powers = chain.serve_epochs()
    assert "renamed" in powers


def test_K1d_fifth_of_the_stake_is_a_fifth_of_the_power() -> None:
    chain = make_chain(4)
    for owner in range(4):
        chain.run(owner, "bond", UNIT - 1)
    chain.join(4, 2)
    assert chain.serve_epochs(11) == dict.fromkeys(list_names(0, 1, 2, 3), 2 * UNIT - 1) | {"v4": 2 * UNIT}


def test_K1d_huge_stakes_are_scaled_to_32_bits_and_none_drops_to_zero() -> None:
    powers = scale_to_powers({b"a": 2**63 + 1, b"b": 2**62, b"c": UNIT}, UNIT)
    assert U32_MAX - 2 <= powers[b"a"] <= U32_MAX
    assert (powers[b"b"], powers[b"c"]) == (powers[b"a"] // 2, 1)


def test_K1d_newcomer_with_more_counted_stake_replaces_a_member_of_a_full_committee() -> None:
    genesis = make_staking_genesis((1,) * 63, accounts=65)
    chain = StakingChain(replace(genesis, parameters=replace(genesis.parameters, max_batch_bytes=1 << 20)))
    chain.join(63, 2)
    chain.join(64, 1)
    powers = chain.close_epochs()
    assert (len(powers), powers["v63"], "v64" in powers) == (63, 2, False)


@pytest.mark.parametrize("allowed", [None, ()])
def test_K5_offline_validators_lose_their_seats_but_no_stake_and_return_after_unjail(allowed: tuple[()] | None) -> None:
    chain = StakingChain(replace(make_staking_genesis((1,) * 7), allowed_validators=allowed))
    assert chain.run(0, "unjail") == "NOT_JAILED"
    assert list(chain.serve_epochs(offline=["v0", "v1"], blocks=25)) == list_names(2, 3, 4, 5, 6)
    assert chain.run(0, "bond", 1) == chain.run(0, "unbond", 1) == ""
    assert list(chain.serve_epochs(2)) == list_names(2, 3, 4, 5, 6)
    assert (chain.get_service(0).is_jailed, chain.get_stake(0).bonded) == (True, UNIT)
    assert chain.run(0, "unjail") == ""
    assert chain.serve_epochs() == dict.fromkeys(list_names(0, 2, 3, 4, 5, 6), 1)


def test_K5_validator_that_unjails_while_it_still_serves_is_not_jailed_for_the_same_outage() -> None:
    chain = make_chain(5)
    assert "v0" not in chain.serve_epochs(offline=["v0"], blocks=20)
    assert chain.run(0, "unjail") == ""
    assert "v0" in chain.serve_epochs(offline=["v0"], blocks=20)


def test_K5_counts_carry_over_short_epochs_and_restarts_until_there_are_enough() -> None:
    chain = make_chain(5, jail_min_views=6)
    while "v0" in chain.serve_epochs(offline=["v0"], blocks=5):
        assert 0 < chain.get_service(0).missed < 6
        chain.engine = restore_engine(chain.genesis, take_snapshot(chain.engine.state), chain.engine.state.header)
    assert 3 <= chain.epoch <= 6


def test_K5_validator_that_proposes_in_half_of_its_views_stays() -> None:
    chain = make_chain(5)
    for _ in range(20):
        chain.execute(offline=["v0"])
    assert "v0" in chain.serve_epochs(blocks=25)


def test_K5_views_that_the_whole_network_loses_count_against_nobody() -> None:
    chain = make_chain(7)
    for gap in (3, 7, 10**15):
        header = make_child(chain.engine.state.header)
        chain.engine.begin(replace(header, view=header.view + gap), [])
        chain.engine.complete()
    assert [chain.get_service(owner).missed for owner in range(7)] == [0] * 7
    assert sum(chain.get_service(owner).skipped for owner in range(7)) == 10 + 10**15


def test_K5_jailing_stops_at_the_minimum_size_and_keeps_a_working_leaver_instead() -> None:
    assert len(make_chain(4).serve_epochs(3, offline=["v0"])) == 4
    chain = make_chain(5)
    chain.run(1, "unbond", UNIT)
    assert list(chain.serve_epochs(offline=["v0"], blocks=20)) == list_names(1, 2, 3, 4)


def test_K5_one_election_jails_less_than_a_third_of_the_power() -> None:
    chain = make_chain(10, jail_min_views=1)
    schedule = chain.genesis.committee.schedule
    offline = list_names(*schedule[1:9:2])  # No two of them lead in a row.
    assert len(chain.serve_epochs(offline=offline)) == 7


def test_K5_leaders_are_counted_as_the_schedule_lists_them() -> None:
    committee = make_staking_genesis((5, 1, 2)).committee
    for views in (range(0), range(7, 20), range(3, 500)):
        assert count_leaders(committee, views) == Counter(map(committee.get_leader, views))
