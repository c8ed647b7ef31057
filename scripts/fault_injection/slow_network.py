"""Give every validator a different impairment at the same time. Bundles must still commit."""

from sequencer.testing import Checker, Devnet

BLOCKS = 10


def main() -> None:
    with Devnet() as devnet, Checker(devnet) as checker:
        devnet.delay("val0", milliseconds=200)
        devnet.loss("val1", fraction=0.1)
        devnet.bandwidth("val2", bytes_per_second=50_000)
        devnet.clock_skew("val3", seconds=30)
        seconds = devnet.wait_for_height(devnet.validators, checker.chain.height + BLOCKS)
        print(f"{BLOCKS} blocks took {seconds:.1f} s.")
        checker.wait_for_commits()


if __name__ == "__main__":
    main()
