"""One bundle on Solana, Cosmos, geth and a built-in rollup, through crashes, an upgrade and a change of executors.

The network has one validator and one executor per rollup. SEQUENCER_TEST_FOUR_CHAINS=4,3 gives it four and three.
"""

import os
from contextlib import suppress

import pytest
import trio

from examples.solana import BUILT_IN, Swaps, load_demo
from sequencer.cli.main import main
from sequencer.sdk import SyncClient
from sequencer.testing import Devnet, wait_until
from tests.support.cosmos import find_wasmd
from tests.support.geth import needs_geth

pytestmark = [pytest.mark.release, needs_geth, pytest.mark.timeout(550)]

VALIDATORS, EXECUTORS = map(int, os.environ.get("SEQUENCER_TEST_FOUR_CHAINS", "1,1").split(","))
OPTIONS = ("--epoch-seconds", "4", "--retain", "60", "--set", "storage.retain_empty_heights=0")
WAIT_SECONDS = 150


def run_command(devnet: Devnet, *arguments: str) -> None:
    assert main([*arguments, "--key", "alice", "--rpc", devnet.ready["rpc"]]) == 0


def add_solana_executor(devnet: Devnet, name: str, seat: int) -> None:
    devnet.add_rollup_node(name, "solana", {"executor.command": load_demo("solana").make_command()})
    devnet.wait_until_synced(name, ["val0"], WAIT_SECONDS)
    devnet.set_executor(name, seat)


def is_serving(devnet: Devnet, executors: list[str]) -> bool:
    """Return whether all seats have their newest keys, and these executors can give verdicts."""
    with suppress(OSError), devnet.client() as client:
        seats = [seat for rollup in client.get_directory().rollups for seat in rollup.seats]
        statuses = [devnet.call(name, "seq_status") for name in executors]
        has_keys = all(seat.public_key == seat.next_public_key for seat in seats)
        has_roots = not any(rollup.awaits_first_roots for rollup in client.get_directory().rollups)
        return has_keys and has_roots and not any(status["problems"] for status in statuses)
    return False


def test_swap_on_four_chains_is_atomic_after_crashes_an_upgrade_and_a_new_executor() -> None:
    demos = {name: load_demo(name) for name in ("solana", "cosmos")}
    rollups = f"{BUILT_IN},cosmos:client:executors={EXECUTORS},geth:geth:executors={EXECUTORS}"
    clients = {"cosmos": demos["cosmos"].make_command(find_wasmd())}
    with Devnet(VALIDATORS, rollups, options=OPTIONS, clients=clients) as devnet:
        run_command(devnet, "rollup", "register", "solana", "--vm", "client", "--executors", str(EXECUTORS))
        registered = [f"solana-{seat}" for seat in range(EXECUTORS)]
        for seat, name in enumerate(registered):
            add_solana_executor(devnet, name, seat)
        executors = [*devnet.executors, *registered]
        swaps = Swaps(devnet, demos, ["geth"])

        def check_swaps() -> None:
            devnet.wait_for_height(executors, devnet.get_height("val0") + 4, WAIT_SECONDS)
            wait_until(lambda: is_serving(devnet, executors), WAIT_SECONDS, "the executors")
            result = trio.run(swaps.run)
            assert result["passed"], result

        check_swaps()
        first_swaps_height = devnet.get_height("val0")
        for rollup in ("solana", "cosmos", "geth"):
            devnet.kill_client(f"{rollup}-0")
            devnet.restart(f"{rollup}-{EXECUTORS - 1}")
        check_swaps()
        devnet.schedule_upgrade("fee_base=500")
        devnet.wait_for_upgrade(WAIT_SECONDS)
        check_swaps()

        wait_until(
            lambda: devnet.call("val0", "seq_status")["oldest_height"] > first_swaps_height, WAIT_SECONDS, "pruning"
        )
        add_solana_executor(devnet, "solana-new", seat=EXECUTORS - 1)
        executors[-1] = "solana-new"
        check_swaps()
        expected = swaps.expected["solana"].alice
        with SyncClient(devnet.get_url("solana-new")) as client:
            wait_until(lambda: client.query("solana", "query_balance", "alice") == expected, WAIT_SECONDS, "the state")
