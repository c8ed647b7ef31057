"""Remove the features, behaviours, faults and traffic that a failing seed does not need.

A change is kept if the run still violates the same rule first. Features go first, because they make a run slow. Faults
are removed by delta debugging (Zeller and Hildebrandt, 2002): halves of the plan, then quarters and so on.
"""

from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any

from msgspec.structs import replace

from sequencer.protocol.errors import LocalError
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.simulator import SeedResult

Run = Callable[[int, SimulationOptions], SeedResult]


class Shrinker:
    """Holds the smallest failing run found so far."""

    def __init__(self, failure: SeedResult, options: SimulationOptions, run: Run) -> None:
        self.result = failure
        self.options = options
        self._run = run

    def search(self) -> Iterator[bool]:
        """Make one run at a time, and yield whether it was kept. The caller may stop at any point."""
        if self.result.faults:
            yield self._try(plan=())
        for feature in self.options.list_features(self.result.seed):
            if feature in self.options.list_features(self.result.seed):  # It may have depended on an earlier one.
                yield self._try(**{feature: "never"})
        if self.options.byzantine:
            yield self._try(byzantine=0, behaviours=(), plan=self.result.faults)
        for name in self.result.behaviours:
            if name in self.result.behaviours and len(self.result.behaviours) > 1:
                others = tuple(behaviour for behaviour in self.result.behaviours if behaviour != name)
                yield self._try(behaviours=others, plan=self.result.faults)
        yield from self._shrink_faults()
        too_few = -1
        while too_few + 1 < self.result.submissions:
            count = 0 if too_few < 0 else (too_few + self.result.submissions) // 2
            yield (is_kept := self._try(max_submissions=count))
            too_few = too_few if is_kept else count

    def _shrink_faults(self) -> Iterator[bool]:
        started = tuple(fault for fault in self.result.faults if fault.start_us <= 1e6 * self.result.simulated_seconds)
        if started != self.result.faults:
            yield self._try(plan=started)
        parts = 2
        while plan := self.result.faults:
            parts = min(parts, len(plan))
            for low, high in pairwise(len(plan) * part // parts for part in range(parts + 1)):
                yield (is_kept := self._try(plan=plan[:low] + plan[high:]))
                if is_kept:
                    parts = max(2, parts - 1)
                    break
            else:
                if parts == len(plan):
                    return
                parts *= 2

    def _try(self, **changes: Any) -> bool:
        options = replace(self.options, **changes)
        try:
            result = self._run(self.result.seed, options)
        except LocalError:  # The remaining options need what was removed.
            return False
        if _identify(result) != _identify(self.result):
            return False
        self.result = result
        self.options = options
        return True

    def describe(self) -> str:
        """Return what is left of the run."""
        result = self.result
        features = ", ".join(self.options.list_features(self.result.seed)) or "none"
        counts = f"faults: {len(result.faults)}; submissions: {result.submissions}"
        return f"features: {features}; behaviours: {', '.join(result.behaviours) or 'none'}; {counts}"


def _identify(result: SeedResult) -> str | None:
    """Return the first violated rule or, for an exception, the line that raised it. A passing run gives None."""
    for violation in result.violations:
        if violation.rule == "RAISED":
            return violation.detail.rpartition(" at ")[2]
        return violation.rule
    return None
