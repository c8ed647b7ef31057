"""Cut an executor's power after it has signed verdicts, and before any other node has them.

Its old verdicts arrive while it signs new ones. Bundles on two external rollups must still get the right outcomes.
"""

from sequencer.testing import Checker, Devnet

ROLLUPS = "alpha,gamma:transfer:executors=1,delta:transfer:executors=1"


def main() -> None:
    with Devnet(rollups=ROLLUPS, time="virtual") as devnet, Checker(devnet) as checker:
        for executor in devnet.executors:
            print(f"Cutting the power of {executor}.")
            with devnet.hold("verdicts", sender=executor) as held:
                held.wait_for_message()
                devnet.power_cut(executor)
                devnet.restart(executor)
            checker.heal()


if __name__ == "__main__":
    main()
