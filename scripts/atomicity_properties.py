"""Check the atomicity invariants on many random logs of bundles over external rollups.

    uv run python scripts/atomicity_properties.py [--cases N] [--start SEED] [--workers N] [--json]

Each seed generates one case (see `sequencer.testing.simulation.log_fuzzer`), which is checked after every block. The
exit status is 1 if an invariant is violated, or if a run of at least 5,000 cases exercises a required event 100 times
or fewer.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor

from sequencer.testing.simulation.log_fuzzer.case import run_case
from sequencer.testing.simulation.log_fuzzer.checks import InvariantError

FULL_RUN_CASES = 5_000
RARE_COUNT = 100
REQUIRED_EVENTS = (
    "commits",
    "aborts NO",
    "aborts DEP",
    "aborts TIMEOUT",
    "aborts SUSPENDED",
    "aborts CONTENDED",
    "freezes",
    "transfers",
    "restarts",
    "re-votes",
    "heartbeats",
)
REQUIRED_REJECTIONS = (
    "ACCESS_REQUIRED",
    "BAD_DECIDE_WITHIN",
    "BAD_REFERENCE",
    "BAD_SIGNATURE",
    "DUPLICATE",
    "EXPIRED",
    "MALFORMED",
    "NOT_YET_VALID",
    "PENDING_FULL",
    "SEQUENCE_GAP",
    "SEQUENCE_USED",
    "STALE",
    "UNBALANCED",
    "UNFUNDED",
    "WRONG_CHAIN",
)
CASES_PER_PROGRESS_LINE = 500


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--cases", type=int, default=FULL_RUN_CASES, help="number of cases (default: %(default)s)")
    parser.add_argument("--start", type=int, default=0, help="first seed (default: 0)")
    parser.add_argument("--workers", type=int, default=1, help="number of processes (default: 1)")
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    arguments = parser.parse_args()
    seeds = range(arguments.start, arguments.start + arguments.cases)
    counts, failed_seeds = run_all(seeds, arguments.workers)
    required = (*REQUIRED_EVENTS, *(f"inadmissible {reason}" for reason in REQUIRED_REJECTIONS))
    rare = [event for event in required if counts[event] <= RARE_COUNT] if len(seeds) >= FULL_RUN_CASES else []
    if arguments.json:
        print(json.dumps({"cases": len(seeds), "failed_seeds": failed_seeds, "rare_events": rare, "events": counts}))
    else:
        for event in sorted({*counts, *required}):
            print(f"{counts[event]:8} {event}{' (too rare)' if event in rare else ''}")
        print(f"{len(seeds)} cases, {len(failed_seeds)} violations")
    return 1 if failed_seeds or rare else 0


def run_all(seeds: range, workers: int) -> tuple[Counter[str], list[int]]:
    """Return the total event counts and the failing seeds, printing progress to standard error."""
    total, failed_seeds = Counter[str](), []
    with ProcessPoolExecutor(workers) as pool:
        for seed, (counts, violation) in zip(seeds, pool.map(check_case, seeds, chunksize=25), strict=True):
            total.update(counts)
            if violation is not None:
                failed_seeds.append(seed)
                print(f"seed {seed}: {violation}", file=sys.stderr)
            if (seed + 1) % CASES_PER_PROGRESS_LINE == 0:
                print(f"{len(failed_seeds)} violations up to seed {seed}", file=sys.stderr)
    return total, failed_seeds


def check_case(seed: int) -> tuple[Counter[str], str | None]:
    """Return a case's event counts and the description of its violation, if any."""
    try:
        return run_case(seed), None
    except InvariantError as error:
        return Counter(), str(error)


if __name__ == "__main__":
    sys.exit(main())
