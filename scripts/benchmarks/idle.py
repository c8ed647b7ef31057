"""Measure the CPU use of idle validators, as the mean percentage of one core per validator."""

from __future__ import annotations

import argparse
import time

from sequencer.cli.output import print_result
from sequencer.testing.bench.network import bench_network, measure_verify_us

SETTLE_SECONDS = 3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--validators", type=int, default=4)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()

    with bench_network(validators=options.validators) as network:
        time.sleep(SETTLE_SECONDS)
        cpu = network.read_cpu_seconds()
        start = time.monotonic()
        time.sleep(options.seconds)
        share = (network.read_cpu_seconds() - cpu) / (time.monotonic() - start)
        result = {"cpu_pct": round(100 * share, 2), "verify_us": measure_verify_us(), "rss_mb": network.read_rss_mb()}
    print_result(result, options.json)


if __name__ == "__main__":
    main()
