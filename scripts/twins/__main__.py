"""Run Twins scenarios, in which each Byzantine validator is a pair of replicas that share a key.

    uv run python -m scripts.twins [--sample N] [--views N] [--workers N] [--json]

A scenario fixes the leader and the network partition of each view (see `scripts.twins.scenarios`). Small
scenario spaces are enumerated and larger ones are sampled. The exit status is 1 if an invariant is violated with
tolerated Byzantine power, or if the control with two Byzantine validators in four never violates agreement (I1).
"""

import argparse
import json
import random
import sys
from concurrent.futures import ProcessPoolExecutor
from dataclasses import asdict, dataclass
from itertools import repeat

from scripts.twins.scenarios import (
    FIRST_TWIN,
    SECOND_TWIN,
    ScenarioSpace,
    TwinsScenario,
    enumerate_scenarios,
    run_twins,
    sample_scenarios,
)

CONTROL_SCENARIOS = 40


@dataclass(frozen=True, slots=True)
class Summary:
    """The results of the scenarios from one space."""

    space: ScenarioSpace
    scenarios: int
    with_equivocation: int
    with_violation: int
    violated_rules: list[str]
    first_failure: TwinsScenario | None


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--sample", type=int, default=300, help="scenarios per sampled space (default: 300)")
    parser.add_argument("--views", type=int, default=5, help="partitioned views per sampled scenario (default: 5)")
    parser.add_argument("--workers", type=int, default=1, help="number of processes (default: 1)")
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    arguments = parser.parse_args()
    rng = random.Random(1)
    views = arguments.views
    workers = arguments.workers
    enumerated = (
        ScenarioSpace(validators=4, twins=1, views=2),
        ScenarioSpace(validators=4, twins=1, views=4, leaders=1, sides=(FIRST_TWIN, SECOND_TWIN)),
    )
    sampled = (ScenarioSpace(validators=4, twins=1, views=views), ScenarioSpace(validators=7, twins=2, views=views))
    summaries = [run_all(space, list(enumerate_scenarios(space)), workers) for space in enumerated]
    summaries += [run_all(space, sample_scenarios(space, rng, arguments.sample), workers) for space in sampled]
    unsafe = ScenarioSpace(validators=4, twins=2, views=views)
    control = run_all(unsafe, sample_scenarios(unsafe, rng, CONTROL_SCENARIOS), workers)
    passed = not any(summary.with_violation for summary in summaries) and "I1" in control.violated_rules
    if arguments.json:
        print(json.dumps({"passed": passed, "results": summaries, "control": control}, default=asdict))
    else:
        print("passed" if passed else "FAILED")
    return 0 if passed else 1


def run_all(space: ScenarioSpace, scenarios: list[TwinsScenario], workers: int) -> Summary:
    """Run the scenarios in worker processes, and print a summary to standard error."""
    with ProcessPoolExecutor(workers) as pool:
        results = list(pool.map(run_twins, repeat(space), scenarios, chunksize=8))
    failures = [scenario for scenario, result in zip(scenarios, results, strict=True) if result.violations]
    rules = sorted({violation.rule for result in results for violation in result.violations})
    equivocations = sum(result.has_equivocation for result in results)
    print(
        f"{space.twins} of {space.validators} Byzantine, {space.views} views: {len(scenarios)} scenarios, "
        f"{equivocations} with equivocation, {len(failures)} with violations",
        *rules,
        file=sys.stderr,
    )
    return Summary(space, len(scenarios), equivocations, len(failures), rules, failures[0] if failures else None)


if __name__ == "__main__":
    sys.exit(main())
