"""Corrupt and kill the executors of the external rollup gamma, of which two must attest to each result.

One Byzantine, hung or dead executor must not keep bundles from committing. Without executors, gamma must be suspended
(A13) while the other rollups continue, and the suspension must end when they return.
"""

import time

from sequencer.testing import Checker, Devnet, wait_until

ROLLUPS = "alpha,gamma:transfer:executors=3,delta:transfer:executors=1"
OPTIONS = ["--param", "timeout_ticks=12"]
"""With this timeout, executors that are away for six to nine seconds get their rollup suspended."""
WAIT_SECONDS = 120
DELAYED_SECONDS = 10


def is_suspended(devnet: Devnet) -> bool:
    rollups = devnet.call("val0", "seq_status")["rollups"]
    return any(rollup["is_suspended"] for rollup in rollups if rollup["name"] == "gamma")


def main() -> None:
    devnet = Devnet(validators=1, rollups=ROLLUPS, options=OPTIONS, byzantine={"gamma-1": "false_attestations"})
    with devnet, Checker(devnet) as checker:
        print("Committing with one Byzantine executor.")
        checker.wait_for_commits()
        assert devnet.get_metrics("gamma-1")['sequencer_events_total{event="gossip_verdicts_published"}'] > 0

        for executor in ("delta-0", "gamma-0"):
            print(f"Delaying {executor}, so that the other rollup must speculate on its verdicts.")
            devnet.delay(executor, milliseconds=300)
            time.sleep(DELAYED_SECONDS)
            checker.heal()

        print("Pausing the Byzantine executor, and then killing it.")
        devnet.pause("gamma-1")
        checker.wait_for_service()
        devnet.kill("gamma-1")
        checker.wait_for_service()

        print("Killing the other executors.")
        devnet.kill("gamma-0")
        devnet.kill("gamma-2")
        wait_until(lambda: is_suspended(devnet), WAIT_SECONDS, "gamma to be suspended")
        checker.wait_for_commits(["alpha", "delta"])

        print("Restarting them.")
        checker.heal()
        assert not is_suspended(devnet)


if __name__ == "__main__":
    main()
