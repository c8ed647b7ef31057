"""Measure the CPU time of `sequencer status`, most of which is the start that every command pays for."""

from __future__ import annotations

import argparse
import resource
import statistics
import subprocess
import sys

from sequencer.cli.output import print_result
from sequencer.testing.bench.network import bench_network


def read_children_cpu_seconds() -> float:
    """Return the CPU time of the child processes that have exited."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure_status(url: str) -> float:
    """Run the command once, and return its CPU time in seconds."""
    before = read_children_cpu_seconds()
    subprocess.run([sys.executable, "-m", "sequencer", "status", "--rpc", url], check=True, stdout=subprocess.DEVNULL)
    return read_children_cpu_seconds() - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with bench_network(accounts=2, validators=1) as network:
        seconds = [measure_status(network.nodes[0].rpc) for _ in range(options.runs)]
    print_result({"median_cpu_s": round(statistics.median(seconds), 3), "runs": options.runs}, options.json)


if __name__ == "__main__":
    main()
