"""The rounding of voting powers to shares (H3)."""

from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sequencer.protocol.codec import U32_MAX
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE
from sequencer.protocol.share_allocation import MAX_SHARES, round_powers

POWERS = st.integers(1, 5) | st.integers(1, 1_000) | st.integers(1, U32_MAX)


@pytest.mark.parametrize("power", [1, 10, U32_MAX])
@pytest.mark.parametrize("size", [1, 2, 3, 4, 6, 7, 100, MAX_COMMITTEE_SIZE])
def test_equal_powers_get_one_share_each_and_need_a_quorum(size: int, power: int) -> None:
    assert round_powers([power] * size, (size * power - 1) // 3) == ([1] * size, size - (size - 1) // 3)


@given(st.lists(POWERS, min_size=1, max_size=8))
def test_faulty_validators_can_neither_decrypt_nor_prevent_decryption(powers: list[int]) -> None:
    fault_power = (sum(powers) - 1) // 3
    counts, threshold = round_powers(powers, fault_power)
    for is_faulty in product((0, 1), repeat=len(powers)):
        power, shares = (sum(a * b for a, b in zip(is_faulty, each, strict=True)) for each in (powers, counts))
        assert power > fault_power or shares < threshold <= sum(counts) - shares


@given(st.lists(POWERS, min_size=1, max_size=MAX_COMMITTEE_SIZE))
def test_any_powers_give_at_most_seven_shares_per_three_validators(powers: list[int]) -> None:
    counts, _ = round_powers(powers, (sum(powers) - 1) // 3)
    assert sum(counts) <= min(MAX_SHARES, 7 * len(powers) // 3)
