"""Exponential backoff between dials."""

from hypothesis import given
from hypothesis import strategies as st

from p2p.dialer import compute_backoff


def test_backoff_without_jitter_doubles_up_to_half_the_maximum() -> None:
    assert [compute_backoff(attempt, 0.0, 0.5, 5.0) for attempt in range(5)] == [0.5, 1.0, 2.0, 2.5, 2.5]


@given(st.integers(0, 10**6), st.floats(0, 1, exclude_max=True))
def test_backoff_stays_within_its_bounds(attempt: int, random_value: float) -> None:
    assert 0.5 <= compute_backoff(attempt, random_value, 0.5, 5.0) <= 5.0


def test_jitter_increases_the_backoff() -> None:
    assert compute_backoff(0, 0.9, 0.5, 5.0) > compute_backoff(0, 0.1, 0.5, 5.0)
