"""Make vectors from a draw, for a handler whose cases differ only in their values."""

from collections.abc import Callable

from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.generators.case import Case, Json


def list_drawn_cases(draw: Callable[[Sampler], Json], rules: str, count: int) -> list[Case]:
    """Return cases whose inputs are drawn from fixed seeds. A suite lists them after its worked examples."""
    return [Case(f"Drawn input {number}", rules, draw(Sampler(f"vector {number}"))) for number in range(count)]
