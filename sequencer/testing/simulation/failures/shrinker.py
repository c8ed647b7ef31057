"""Remove the features, behaviours, faults and traffic that a failing seed does not need.

A change is kept if the run still violates the same rule first. Features go first, because they make a run slow.
"""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from sequencer.protocol.errors import LocalError
from sequencer.testing.shrinking import PartId, shrink
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.simulator import SeedResult

Run = Callable[[int, SimulationOptions], SeedResult]


class Shrinker:
    """Holds the smallest failing run found so far."""

    def __init__(self, failure: SeedResult, options: SimulationOptions, run: Run) -> None:
        self.result = failure
        self.options = options
        self._run = run
        self._on_run: Callable[[bool], None] = lambda is_kept: None

    def search(self, on_run: Callable[[bool], None]) -> None:
        """Make one run at a time, and tell `on_run` whether it was kept. An exception in it ends the search."""
        self._on_run = on_run
        if self.result.faults:
            self._try(plan=())
        for feature in self.options.list_features(self.result.seed):
            if feature in self.options.list_features(self.result.seed):  # It may have depended on an earlier one.
                self._try(**{feature: "never"})
        if self.options.byzantine:
            self._try(byzantine=0, behaviours=(), plan=self.result.faults)
        for name in self.result.behaviours:
            if name in self.result.behaviours and len(self.result.behaviours) > 1:
                others = tuple(behaviour for behaviour in self.result.behaviours if behaviour != name)
                self._try(behaviours=others, plan=self.result.faults)
        self._shrink_faults()
        too_few = -1
        while too_few + 1 < self.result.submissions:
            count = 0 if too_few < 0 else (too_few + self.result.submissions) // 2
            too_few = too_few if self._try(max_submissions=count) else count

    def _shrink_faults(self) -> None:
        started = tuple(fault for fault in self.result.faults if fault.start_us <= 1e6 * self.result.simulated_seconds)
        if started != self.result.faults:
            self._try(plan=started)
        faults = {(index,): fault for index, fault in enumerate(self.result.faults)}

        def attempt(omitted: frozenset[PartId]) -> list[PartId] | None:
            kept = {part: fault for part, fault in faults.items() if part not in omitted}
            return [*kept] if self._try(plan=tuple(kept.values())) else None

        shrink([*faults], attempt)

    def _try(self, **changes: Any) -> bool:
        options = replace(self.options, **changes)
        try:
            result = self._run(self.result.seed, options)
        except LocalError:  # The remaining options need what was removed.
            return False
        if is_kept := _identify(result) == _identify(self.result):
            self.result = result
            self.options = options
        self._on_run(is_kept)
        return is_kept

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
