"""Overload four validators and check that they keep their throughput and then recover.

The load runs at half the peak, at three times the peak, and at half the peak again, without a pause. The latency of the
transactions sent 5 to 10 s after the overload is compared with the latency before it. With busy loops, the peak is
measured again while they run, because they take CPU time from the validators.
"""

from __future__ import annotations

import argparse
import math
import subprocess
import sys
from contextlib import ExitStack
from typing import Any

from sequencer.cli.output import print_result
from sequencer.testing.bench.network import bench_network
from sequencer.testing.bench.workloads import WORKLOADS
from sequencer.testing.load.generator import Phase

BUSY_LOOP = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: sum(range(100_000))"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--peak", type=float, required=True, help="peak_per_s from `sequencer bench --sweep`")
    parser.add_argument("--workload", choices=WORKLOADS, default="transfer")
    parser.add_argument("--seconds", type=float, default=30, help="duration of the overload")
    parser.add_argument("--busy-loops", type=int, default=0, help="number of processes that compete for the CPU")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    result = measure_overload(options.peak, options.seconds, options.workload, options.busy_loops)
    print_result(result, options.json)
    return 1 if result["failed_checks"] else 0


def measure_overload(
    idle_peak: float, seconds: float, workload: str = "transfer", busy_loops: int = 0
) -> dict[str, Any]:
    """Return the results of an overload of `seconds`. `idle_peak` is the peak rate without busy loops."""
    with bench_network(workload) as network, ExitStack() as loops:
        for _ in range(busy_loops):
            # Each loop gets its own session, like a validator, because Linux may share the CPU by session.
            loop = loops.enter_context(subprocess.Popen([sys.executable, "-c", BUSY_LOOP], start_new_session=True))
            loops.callback(loop.kill)
        probes = network.run(Phase(idle_peak, seconds)).phases if busy_loops else []
        peak = probes[0].final_per_s if probes else idle_peak
        normal = Phase(peak / 2, 5)
        report = network.run(normal, Phase(3 * idle_peak, seconds), normal, normal)

    before, overload, _, after = report.phases
    p50_before = before.get_latency_ms(50)
    p50_after = after.get_latency_ms(50)
    phases = [*probes, *report.phases]
    checks = {
        "throughput": overload.final_per_s >= 0.8 * peak,
        "duplicates": overload.duplicates_pct <= 5,
        "outcomes": all(phase.is_clean for phase in phases),
        "recovery": not after.rejected and (p50_after or math.inf) <= 1.5 * (p50_before or 0),
    }
    return {
        **overload.to_json(),
        "pct_of_peak": round(100 * overload.final_per_s / idle_peak, 1),
        "busy_peak_per_s": peak if probes else None,
        "pct_of_busy_peak": round(100 * overload.final_per_s / peak, 1) if probes else None,
        "p50_before_ms": p50_before,
        "p50_after_ms": p50_after,
        "p99_before_ms": before.get_latency_ms(99),
        "p99_after_ms": after.get_latency_ms(99),
        "verify_us": report.verify_us,
        "rss_mb": report.rss_mb,
        "unknown_in_all_phases": sum(phase.unknown for phase in phases),
        "mismatches": [mismatch for phase in phases for mismatch in phase.mismatches],
        "failed_checks": [name for name, passed in checks.items() if not passed],
    }


if __name__ == "__main__":
    sys.exit(main())
