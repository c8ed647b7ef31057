"""The estimate of the difference between the local clock and block time."""

from collections.abc import Callable

import pytest

from sequencer.node.runtime.clock_skew import ClockSkewEstimator
from sequencer.protocol.primitives import Instant

HOUR_MS = 3_600_000


def estimate(get_block_time: Callable[[int], int], blocks: int = 20) -> int | None:
    estimator = ClockSkewEstimator()
    for now_ms in range(0, blocks * 500, 500):
        estimator.on_newest_block(get_block_time(now_ms), Instant(mono_ms=now_ms, wall_ms=now_ms))
    return estimator.skew_ms


@pytest.mark.parametrize("skew_ms", [0, 30_000, -30_000])
def test_constant_skew_is_reported_despite_varying_latency(skew_ms: int) -> None:
    assert estimate(lambda now_ms: now_ms - skew_ms - now_ms % 300) == skew_ms


def test_block_time_stuck_in_the_future_is_reported() -> None:
    assert estimate(lambda now_ms: HOUR_MS + now_ms // 500) == pytest.approx(-HOUR_MS, abs=10_000)


def test_skew_is_unknown_while_catching_up_and_after_few_blocks() -> None:
    assert estimate(lambda now_ms: 10 * now_ms - HOUR_MS) is None
    assert estimate(lambda now_ms: now_ms, blocks=3) is None
