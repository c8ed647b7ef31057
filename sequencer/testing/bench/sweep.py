"""Search for the peak, the highest throughput that a network sustains without a growing queue."""

import math
from collections.abc import Callable, Iterator, Sequence

from sequencer.testing.bench.network import BenchReport
from sequencer.testing.load.generator import Phase
from sequencer.testing.load.tracker import LoadReport

MAX_STEPS = 10
RESOLUTION = 0.05
"""The search ends when a sustained rate is within this fraction of one that was not sustained."""
MAX_QUEUE_SECONDS = 1.0


def is_sustained(load: LoadReport) -> bool:
    """Return whether everything became final, and at most a second's worth was outstanding when sending ended."""
    return load.is_clean and not load.rejected and load.sent - load.final_in_time <= load.rate * MAX_QUEUE_SECONDS


def run_sweep(measure: Callable[[Phase], BenchReport], first: Phase) -> Iterator[BenchReport]:
    """Double the rate until the network falls behind, then bisect. Yield the report of each step."""
    rate = first.rate
    low = 0.0
    high = math.inf
    for _ in range(MAX_STEPS):
        step = measure(Phase(rate, first.seconds))
        yield step
        if not step.load.is_clean:
            return  # Missing transactions would block their accounts in later steps.
        low, high = (rate, high) if is_sustained(step.load) else (low, rate)
        if high <= low * (1 + RESOLUTION):
            return
        rate = float(f"{min(2 * rate, (low + high) / 2):.3g}")


def find_peak(steps: Sequence[BenchReport]) -> BenchReport | None:
    """Return the sustained step with the highest throughput, if there is one."""
    sustained = [step for step in steps if is_sustained(step.load)]
    return max(sustained, key=lambda step: step.load.final_per_s, default=None)
