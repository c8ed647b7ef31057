"""Hold all verdicts, and cut the power of each kind of node while bundles wait for them.

The node must recover those bundles from its snapshot and its blocks, and then decide them as the others do. An executor
has signed verdicts that no other node has, and they arrive while it signs new ones.
"""

from sequencer.testing import Checker, Devnet, wait_until

ROLLUPS = "alpha,gamma:transfer:executors=1,delta:transfer:executors=1"
SNAPSHOT_HEIGHTS = 8
OPTIONS = ["--param", f"snapshot_interval_heights={SNAPSHOT_HEIGHTS}"]
WAIT_SECONDS = 30


def get_resolved_height(devnet: Devnet, node: str) -> int:
    """Return the height up to which no bundle with a leg on alpha waits."""
    rollups = devnet.call(node, "seq_status")["rollups"]
    return next(int(rollup["resolved_height"]) for rollup in rollups if rollup["name"] == "alpha")


def restart_while_a_bundle_waits(devnet: Devnet, node: str) -> None:
    def has_waited_through_a_snapshot() -> bool:
        return devnet.get_height(node) - get_resolved_height(devnet, node) > SNAPSHOT_HEIGHTS

    with devnet.hold("verdicts", sender=devnet.executors):
        wait_until(has_waited_through_a_snapshot, WAIT_SECONDS, "a waiting bundle")
        height = devnet.get_height(node)
        devnet.power_cut(node)
        devnet.restart(node)
        devnet.wait_for_height([node], height)
        assert get_resolved_height(devnet, node) < height, f"no earlier bundle waits on {node} after its restart"


def main() -> None:
    with Devnet(rollups=ROLLUPS, full_nodes=1, options=OPTIONS, time="virtual") as devnet:
        devnet.add_rollup_node("standby", "gamma")
        with Checker(devnet) as checker:
            for node in (*devnet.executors, "standby", "full0", "val0"):
                print(f"Cutting the power of {node}.")
                restart_while_a_bundle_waits(devnet, node)
                checker.heal()


if __name__ == "__main__":
    main()
