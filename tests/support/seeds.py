"""Divide the seeds of a randomized test between the default run and the slow run."""

from __future__ import annotations

import pytest


def with_seeds(count: int, *, default: int) -> pytest.MarkDecorator:
    """Run a test for each `seed` below `count`, and mark all but the first `default` as slow."""
    seeds = [pytest.param(seed, marks=() if seed < default else pytest.mark.slow) for seed in range(count)]
    return pytest.mark.parametrize("seed", seeds)
