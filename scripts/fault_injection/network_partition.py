"""Partition the validators. Three of four must continue, whereas two halves must stall until they are reconnected."""

import time

from sequencer.testing import Checker, Devnet

ROLLUPS = "alpha,gamma:transfer:executors=1,delta:transfer:executors=1"
STALL_SECONDS = 5


def main() -> None:
    with Devnet(rollups=ROLLUPS) as devnet, Checker(devnet) as checker:
        print("Isolating val3.")
        devnet.partition(["val3"])
        checker.wait_for_commits()
        checker.heal()

        print("Blocking only the messages from val0.")
        devnet.partition(["val0"], ["val1", "val2", "val3"], one_way=True)
        checker.wait_for_commits()
        checker.heal()

        print("Splitting the validators in half.")
        devnet.partition(["val0", "val1"], ["val2", "val3"])
        time.sleep(2)  # The votes that have already arrived may still finalize a block.
        height = max(map(devnet.get_height, devnet.validators))
        time.sleep(STALL_SECONDS)
        assert max(map(devnet.get_height, devnet.validators)) == height, "the chain advanced without a quorum"


if __name__ == "__main__":
    main()
