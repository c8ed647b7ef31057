"""Record the resident memory of the largest validator during a long run at half the peak.

Growth is the least-squares slope over the second half of the run, when caches should be full.
"""

from __future__ import annotations

import argparse
import statistics
import sys

from sequencer.cli.output import print_diagnostic, print_result
from sequencer.testing.bench.network import bench_network
from sequencer.testing.bench.workloads import WORKLOADS
from sequencer.testing.load.generator import Phase
from sequencer.testing.load.tracker import LoadReport

PRINT_EVERY_SECONDS = 30


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--peak", type=float, required=True, help="peak_per_s from `sequencer bench --sweep`")
    parser.add_argument("--workload", choices=WORKLOADS, default="transfer")
    parser.add_argument("--seconds", type=float, default=600)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    rss_mb: dict[int, float] = {}

    def sample(second: int, load: LoadReport) -> None:
        rss_mb[second] = network.read_rss_mb()
        if second % PRINT_EVERY_SECONDS == 0:
            print_diagnostic(f"{second:>5} s   {rss_mb[second]} MB   final {load.final}")

    with bench_network(options.workload) as network:
        report = network.run(Phase(options.peak / 2, options.seconds), on_second=sample)

    late = [second for second in rss_mb if second >= options.seconds / 2]
    trend = statistics.linear_regression(late, [rss_mb[second] for second in late]) if len(late) > 1 else None
    result = {
        **report.to_json(),
        "rss_mb_by_second": dict(list(rss_mb.items())[::PRINT_EVERY_SECONDS]),
        "growth_mb_per_minute": round(60 * trend.slope, 2) if trend else None,
        "mismatches": report.load.mismatches,
    }
    print_result(result, options.json)
    return 0 if report.load.is_clean else 1


if __name__ == "__main__":
    sys.exit(main())
