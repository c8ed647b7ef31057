"""Make vectors from a draw, for a handler whose cases differ only in their values."""

from __future__ import annotations

from collections.abc import Callable

from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.generators.case import Case, Json


def fix_cases(draw: Callable[[Sampler], Json], rules: str, count: int) -> Callable[[], list[Case]]:
    """Return a handler's `list_cases`, which always draws the same inputs."""
    return lambda: [Case(f"Drawn input {number}", rules, draw(Sampler(f"vector {number}"))) for number in range(count)]
