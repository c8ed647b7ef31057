"""Lose what executors and a full node gossip, and then leave each of them a link to a single validator.

A node must repeat its clients' bundles (O7) and its verdicts (A14d) until the log has them. The other nodes must pass
its gossip on to the validators that it cannot reach.
"""

import time

from sequencer.testing import Checker, Devnet

ROLLUPS = "alpha,gamma:transfer:executors=1,delta:transfer:executors=1"
OPTIONS = ["--param", "timeout_ticks=12"]
"""With this timeout, a verdict that is six to nine seconds late aborts its bundle."""
OUTAGE_SECONDS = 6
"""This is long enough to lose the first retransmissions too."""


def main() -> None:
    with Devnet(rollups=ROLLUPS, full_nodes=1, options=OPTIONS, time="virtual") as devnet, Checker(devnet) as checker:
        followers = [*devnet.executors, *devnet.full_nodes]

        print("Losing the verdicts of one second.")
        checker.wait_for_commits()
        with devnet.drop("verdicts", sender="gamma-0") as lost:
            lost.wait_for_message()
            time.sleep(1)
        checker.heal()
        if checker.count_outcomes()["TIMEOUT"]:
            checker.fail("progress", "a bundle aborted with TIMEOUT, although verdicts were lost for only a second")

        print("Losing the gossiped bundles.")
        with devnet.drop("transactions", sender=followers):
            time.sleep(OUTAGE_SECONDS)
            devnet.power_cut("full0")  # Its clients' bundles are then only in its journal (O5).
        checker.heal()

        print("Isolating the full node, which then gets no blocks either.")
        devnet.partition("full0")
        time.sleep(2 * OUTAGE_SECONDS)
        checker.heal()

        print("Leaving one link to the validators.")
        devnet.partition(followers, devnet.validators[1:])
        checker.heal()


if __name__ == "__main__":
    main()
