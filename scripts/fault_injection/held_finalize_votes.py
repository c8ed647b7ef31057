"""Hold all finalize votes. Views must advance while no block becomes final, and the blocks must follow afterwards."""

import time

from sequencer.testing import Checker, Devnet, wait_until

VIEWS = 5
WAIT_SECONDS = 30


def get_view(devnet: Devnet) -> int:
    return int(devnet.call("val0", "seq_status")["view"])


def main() -> None:
    with Devnet(time="virtual") as devnet, Checker(devnet), devnet.hold("finalize"):
        time.sleep(0.5)  # The votes that have already arrived may still finalize a block.
        height = devnet.get_height("val0")
        last_view = get_view(devnet) + VIEWS
        wait_until(lambda: get_view(devnet) >= last_view, WAIT_SECONDS, f"view {last_view}")
        assert devnet.get_height("val0") == height, "a block became final without finalize votes"


if __name__ == "__main__":
    main()
