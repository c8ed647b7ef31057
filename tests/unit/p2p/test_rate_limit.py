"""Token buckets, and the cost of a message under a stream's rate limits."""

import pytest

from p2p.errors import ConfigurationError
from p2p.protocols import LIMITS
from p2p.rate_limit import RateLimiter, TokenBucket


def charge_one(bucket: TokenBucket, now: float) -> float:
    """Charge one token and return the resulting delay."""
    bucket.charge(1, now)
    return bucket.get_delay(now)


def test_idle_bucket_allows_exactly_one_burst_without_delay() -> None:
    bucket = TokenBucket(rate=10, burst=20)
    for now in (0, 3_600):
        assert [charge_one(bucket, now) for _ in range(22)] == [0] * 20 + [0.1, 0.2]


def test_flood_is_delayed_to_the_sustained_rate() -> None:
    bucket = TokenBucket(rate=10, burst=20)
    now = 0.0
    for _ in range(120):
        now += charge_one(bucket, now)
    assert now == pytest.approx(10)


def test_message_cost_adds_the_message_rate_and_the_byte_rate() -> None:
    assert LIMITS["votes"].get_cost_seconds(1 << 20) == pytest.approx(1 / 500 + 1)


def test_request_succeeds_after_the_reported_delay() -> None:
    limiter = RateLimiter(rate=10, burst=5, max_keys=1)
    assert [limiter.acquire("a", 1, 0) for _ in range(6)] == [0] * 5 + [0.1]
    assert limiter.acquire("a", 1, 0.1) == 0


def test_rejected_request_is_not_charged() -> None:
    limiter = RateLimiter(rate=1, burst=5, max_keys=1)
    assert limiter.acquire("a", 6, 0) > 0
    assert limiter.acquire("a", 5, 0) == 0


def test_keys_have_separate_buckets_and_the_least_recently_used_is_evicted() -> None:
    limiter = RateLimiter(rate=1, burst=1, max_keys=2)
    assert [limiter.acquire(key, 1, 0) for key in "abacab"] == [0, 0, 1, 0, 1, 0]


def test_zero_rate_is_rejected() -> None:
    with pytest.raises(ConfigurationError):
        RateLimiter(rate=0, burst=1, max_keys=1)
