"""Kill one of a rollup's three executors, and let another get its blocks late.

The third has revised its lists of verdicts by then, so validators must combine lists that differ (A14g).
"""

import time

from sequencer.testing import Checker, Devnet

ROLLUPS = "alpha,gamma:transfer:executors=3,delta:transfer:executors=1"
OPTIONS = ["--param", "timeout_ticks=12"]
"""With this timeout, a verdict that is six to nine seconds late aborts its bundle."""
LATE_SECONDS = 2
"""This is longer than an executor waits before it repeats a list, and shorter than the timeout."""


def main() -> None:
    with Devnet(validators=1, rollups=ROLLUPS, options=OPTIONS, time="virtual") as devnet, Checker(devnet) as checker:
        for late in ("gamma-0", "gamma-1"):
            devnet.kill("gamma-2")
            with devnet.hold("sync_response", receiver=late):
                time.sleep(LATE_SECONDS)
            checker.heal()
        if checker.count_outcomes()["TIMEOUT"]:
            checker.fail("progress", f"a bundle aborted with TIMEOUT, although blocks were only {LATE_SECONDS} s late")


if __name__ == "__main__":
    main()
