"""Kill one validator, then two, and then all four.

No restarted validator may sign a message that conflicts with an earlier one (R1, I9). The checker reads the vote logs
for that, and in virtual time it also compares them with the messages that the validators have sent.
"""

from sequencer.testing import Checker, Devnet


def main() -> None:
    with Devnet() as devnet, Checker(devnet) as checker:
        for victims in (devnet.validators[:1], devnet.validators[2:], devnet.validators):
            print(f"Killing {', '.join(victims)}.")
            for name in victims:
                devnet.kill(name)
            checker.heal()


if __name__ == "__main__":
    main()
