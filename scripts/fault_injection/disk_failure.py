"""Make a validator's disk hang, and then fail. The others must continue meanwhile.

After the failure, the validator must report the error and exit, and recover later (D2).
"""

from sequencer.testing import Checker, Devnet, wait_until

VICTIM = "val3"
WAIT_SECONDS = 30


def get_source(devnet: Devnet) -> str:
    """Return the name of the node from which the full node gets its blocks, or an empty string if it has none."""
    return devnet.call("full0", "seq_status")["following"] or ""


def main() -> None:
    with Devnet(full_nodes=1) as devnet, Checker(devnet) as checker:
        # The full node must notice that its source of blocks has none to give, although it still answers.
        wait_until(lambda: get_source(devnet) in devnet.validators, WAIT_SECONDS, "a source")
        devnet.stall_writes(get_source(devnet))
        checker.heal()

        devnet.disk_errors(VICTIM)
        wait_until(lambda: devnet.states[VICTIM] == "dead", WAIT_SECONDS, f"{VICTIM} to exit")
        print(devnet.describe(VICTIM))
        assert "Input/output error" in devnet.get_output_path(VICTIM).read_text()
        checker.wait_for_commits()


if __name__ == "__main__":
    main()
