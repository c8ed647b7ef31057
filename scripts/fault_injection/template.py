"""A starting point for a new scenario. Copy this file, and state the fault and the expected result here."""

from sequencer.testing import Checker, Devnet


def main() -> None:
    # The checker sends bundles in the background. At the end, it heals the devnet and raises if a guarantee failed.
    with Devnet(validators=4) as devnet, Checker(devnet) as checker:
        # 1. Inject faults.
        devnet.kill("val3")

        # 2. State what must hold while they are active.
        checker.wait_for_commits()
        assert devnet.states["val3"] == "dead"


if __name__ == "__main__":
    main()
