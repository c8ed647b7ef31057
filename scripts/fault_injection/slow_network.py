"""Give every validator a different impairment at the same time. Bundles must still commit.

The first impairments are the worst with which a node counts as correct. One validator then gets far worse ones, which
the other three must tolerate.
"""

from sequencer.testing import Checker, Devnet


def main() -> None:
    with Devnet() as devnet, Checker(devnet) as checker:
        devnet.delay("val0", milliseconds=300)
        devnet.loss("val1", fraction=0.01)
        devnet.bandwidth("val2", bytes_per_second=1_000_000)
        devnet.clock_skew("val3", seconds=0.25)
        checker.wait_for_service()

        devnet.loss("val3", fraction=0.1)
        devnet.bandwidth("val3", bytes_per_second=50_000)
        devnet.clock_skew("val3", seconds=30)
        checker.wait_for_service()


if __name__ == "__main__":
    main()
