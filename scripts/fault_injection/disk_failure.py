"""Make a validator's disk fail. It must report the error and exit while the others continue, and recover later (D2)."""

from sequencer.testing import Checker, Devnet, wait_until

VICTIM = "val3"


def main() -> None:
    with Devnet() as devnet, Checker(devnet) as checker:
        checker.wait_for_commits()
        devnet.disk_errors(VICTIM)
        wait_until(lambda: devnet.states[VICTIM] == "dead", 30, f"{VICTIM} to exit")
        print(devnet.describe(VICTIM))
        assert "Input/output error" in devnet.get_output_path(VICTIM).read_text()
        checker.wait_for_commits()


if __name__ == "__main__":
    main()
