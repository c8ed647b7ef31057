"""Divide the seeds of a randomized test between CI and the release check."""

import pytest


def with_seeds(count: int, *, default: int) -> pytest.MarkDecorator:
    """Run a test for each `seed` below `count`, and leave all but the first `default` to the release check."""
    seeds = [pytest.param(seed, marks=() if seed < default else pytest.mark.release) for seed in range(count)]
    return pytest.mark.parametrize("seed", seeds)
