"""Run a validator that signs conflicting votes. The chain must continue, and all other nodes must serve evidence."""

from sequencer.testing import Checker, Devnet, wait_until

OFFENDER = "val3"
WAIT_SECONDS = 60


def get_offenders(devnet: Devnet, node: str) -> set[str]:
    """Return the validators against which a node has evidence."""
    return {entry["validator"] for entry in devnet.call(node, "seq_getEvidence")}


def main() -> None:
    with Devnet(full_nodes=1, byzantine={OFFENDER: "conflicting_voter"}) as devnet, Checker(devnet) as checker:
        honest = [node for node in devnet.nodes if node != OFFENDER]
        wait_until(lambda: all(get_offenders(devnet, node) for node in honest), WAIT_SECONDS, "the evidence to spread")
        checker.wait_for_commits()

        devnet.restart("val0")  # The evidence must survive a crash.
        for node in honest:
            assert get_offenders(devnet, node) == {OFFENDER}, f"{node} accuses {get_offenders(devnet, node)}"


if __name__ == "__main__":
    main()
