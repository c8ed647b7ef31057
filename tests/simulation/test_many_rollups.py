"""The model of a network with many rollups decides its load and plots the cost."""

from __future__ import annotations

from scripts.benchmarks.many_rollups import Setup, draw_costs, measure


def test_model_decides_every_bundle_beside_idle_executors() -> None:
    result = measure(Setup(load="builtin-bundle", idle="external", rollups=4, rate=5, seconds=1, accounts=20))
    assert result.latencies_ms
    assert not result.errors
    assert result.validator_v_per_tx > 0
    assert ">external</text>" in draw_costs([result])
