"""`Devnet.heal` returns when the network serves again."""

from collections.abc import Callable

import pytest

from sequencer import sdk
from sequencer.testing import Devnet
from sequencer.testing.byzantine.executors import ExecutorBehaviour, get_own_attestations
from sequencer.testing.byzantine.host import Effect

pytestmark = pytest.mark.release
ROLLUPS = "alpha,gamma:executors=1"


class SilentExecutor(ExecutorBehaviour):
    """Publishes none of its votes."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        return () if get_own_attestations(effect) else (effect,)


def transact(devnet: Devnet) -> str:
    """Send a bundle to both rollups, and return "COMMIT" or the reason for its abort."""
    with sdk.SyncClient(devnet.get_url("val0")) as client:
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        builder = sdk.BundleBuilder(client.fetch_genesis())
        for rollup in ("alpha", "gamma"):
            builder.add_leg(rollup, alice, [sdk.operation("add", "kv/count", 1)])
        receipt = client.transact(builder, alice)
    return receipt.reason or receipt.status.name


@pytest.mark.parametrize(
    "inject",
    [
        Devnet.kill,
        Devnet.pause,
        Devnet.power_cut,
        Devnet.partition,
        Devnet.disk_errors,
        pytest.param(lambda devnet, node: devnet.drop(sender=node), id="drop"),
    ],
)
def test_first_bundle_after_healing_a_suspended_rollup_commits(inject: Callable[[Devnet, str], object]) -> None:
    with Devnet(1, ROLLUPS, time="virtual", seed=1) as devnet:
        for _ in range(2):
            inject(devnet, "gamma-0")
            devnet.wait_for_height(["val0"], devnet.get_height("val0") + 4)
            assert transact(devnet) == "TIMEOUT:gamma"
            devnet.heal()
            assert transact(devnet) == "COMMIT"


@pytest.mark.parametrize("inject", [Devnet.kill, Devnet.partition, Devnet.stall_writes])
def test_every_node_has_a_new_block_after_healing_a_lost_quorum(inject: Callable[[Devnet, str], object]) -> None:
    with Devnet(2, "alpha", full_nodes=1, time="virtual", seed=1) as devnet:
        inject(devnet, "val1")
        height = devnet.get_height("val0")
        devnet.heal()
        assert min(map(devnet.get_height, devnet.nodes)) > height


@pytest.mark.parametrize(("executors", "outcome"), [(1, "SUSPENDED:gamma"), (3, "COMMIT")])
def test_rollup_with_a_silent_executor_is_awaited_only_if_most_are_honest(executors: int, outcome: str) -> None:
    byzantine = {"gamma-0": SilentExecutor}
    with Devnet(1, f"alpha,gamma:executors={executors}", byzantine=byzantine, time="virtual", seed=1) as devnet:
        for executor in devnet.executors[1:]:
            devnet.kill(executor)
        assert transact(devnet) == "TIMEOUT:gamma"
        devnet.heal()
        assert transact(devnet) == outcome


def test_network_that_does_not_recover_in_time_raises_an_error_with_the_obstacle() -> None:
    with Devnet(1, ROLLUPS, time="virtual", seed=1) as devnet:
        devnet.kill("gamma-0")
        assert transact(devnet) == "TIMEOUT:gamma"
        with pytest.raises(TimeoutError, match="gamma is still suspended on val0"):
            devnet.heal(max_seconds=0)
