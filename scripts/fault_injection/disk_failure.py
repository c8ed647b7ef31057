"""Make a validator's disk hang, and then fail. The others must continue meanwhile.

After the failure, the validator must report the error and exit, and recover later (D2).
"""

from sequencer.testing import Checker, Devnet, wait_until

VICTIM = "val3"


def main() -> None:
    with Devnet(full_nodes=1) as devnet, Checker(devnet) as checker:
        # The full node must notice that its source of blocks has none to give, although it still answers.
        wait_until(lambda: devnet.call("full0", "seq_status")["following"] in devnet.validators, 30, "a source")
        devnet.stall_writes(devnet.call("full0", "seq_status")["following"])
        checker.heal()

        devnet.disk_errors(VICTIM)
        wait_until(lambda: devnet.states[VICTIM] == "dead", 30, f"{VICTIM} to exit")
        print(devnet.describe(VICTIM))
        assert "Input/output error" in devnet.get_output_path(VICTIM).read_text()
        checker.wait_for_commits()


if __name__ == "__main__":
    main()
