"""Shrink the fault plan of a failing seed by delta debugging (Zeller and Hildebrandt, 2002).

The search removes halves of the plan, then quarters and so on. It keeps a removal if the run still violates the same
rule first.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from msgspec.structs import replace

from sequencer.testing.simulation.faults.fault import Fault
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.simulator import SeedResult

MAX_RUNS = 400
"""The search stops after this many runs."""

Run = Callable[[int, SimulationOptions], SeedResult]


@dataclass(frozen=True, slots=True)
class Minimised:
    """A failing run with a reduced fault plan."""

    options: SimulationOptions
    """The options, including the reduced plan."""
    result: SeedResult
    is_minimal: bool
    """Whether every remaining fault is necessary. False if the search reached `MAX_RUNS`."""
    runs: int


def minimise(failure: SeedResult, options: SimulationOptions, run: Run) -> Minimised:
    """Return the smallest plan found for which `run` violates the same rule as `failure`."""
    search = _Search(failure, options, run)
    search.reduce()
    return Minimised(replace(options, plan=search.plan), search.result, search.runs < MAX_RUNS, search.runs)


class _Search:
    def __init__(self, failure: SeedResult, options: SimulationOptions, run: Run) -> None:
        self.plan = failure.faults
        self.result = failure
        self.runs = 0
        self._options = options
        self._run = run

    def reduce(self) -> None:
        if self._fails(()):
            return
        parts = 2
        while len(self.plan) > 1 and self.runs < MAX_RUNS:
            if self._drop_one_part(parts):
                parts = max(2, parts - 1)
            elif parts >= len(self.plan):
                return
            else:
                parts = min(len(self.plan), 2 * parts)

    def _drop_one_part(self, parts: int) -> bool:
        """Split the plan into equal parts and remove the first unnecessary one. Return whether there was one."""
        size, plan = len(self.plan), self.plan
        bounds = [size * part // parts for part in range(parts + 1)]
        return any(self._fails(plan[:low] + plan[high:]) for low, high in pairwise(bounds))

    def _fails(self, plan: Sequence[Fault]) -> bool:
        """Run `plan` and adopt it if it violates the original rule. A different rule would indicate a different bug."""
        if self.runs >= MAX_RUNS:
            return False
        self.runs += 1
        result = self._run(self.result.seed, replace(self._options, plan=tuple(plan)))
        if not result.violations or result.violations[0].rule != self.result.violations[0].rule:
            return False
        self.plan, self.result = tuple(plan), result
        return True
