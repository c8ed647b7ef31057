"""The part of a latency that is due to distance speeds up the growth of a window, but not its shrinking (O12)."""

from __future__ import annotations

import pytest

from sequencer.ordering.mempool.adaptive_limit import AdaptiveLimit, LimitSettings

SETTINGS = LimitSettings(initial=100, minimum=2, base_factor=3, queue_ms=1_000, is_damped=False)


@pytest.mark.parametrize(
    ("latency_ms", "fixed_ms", "size"), [(3_200, 0, 125), (3_000, 2_000, 200), (3_600, 2_000, 125), (5_000, 2_000, 80)]
)
def test_O12_only_the_latency_that_load_causes_limits_the_growth(latency_ms: int, fixed_ms: int, size: int) -> None:
    limit = AdaptiveLimit(SETTINGS)
    limit.update_base(1_000, may_rise=False)
    limit.adapt(load=100, latency_ms=latency_ms, used=100, fixed_ms=fixed_ms)
    assert limit.value == size
