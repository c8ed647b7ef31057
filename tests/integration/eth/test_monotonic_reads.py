"""No node serves an older state than it has served before, and `eth_syncing` says when it is behind (A37, A39)."""

import shutil
from pathlib import Path
from typing import Any

import pytest

from sequencer.node.extensions.execution_clients.block_store import BLOCKS_FILE
from sequencer.node.extensions.execution_clients.geth.process import GETH_DIRECTORY
from sequencer.node.store.block_store import BLOCK_DIRECTORY, INDEX_FILE
from sequencer.node.store.node_store import SNAPSHOT_DIRECTORY
from sequencer.node.store.states import STATE_DIRECTORY
from sequencer.sdk.evm import Call, SyncEvmClient, derive_key
from sequencer.testing import Devnet, wait_until
from sequencer.testing.rpc import call, call_batch
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine

pytestmark = needs_engine

RECIPIENT = bytes([7]) * 20


class Indexer:
    """Makes payments through one node, and checks that no later answer of that node contradicts them."""

    def __init__(self, devnet: Devnet, node: str, rollup: str = "chain") -> None:
        self.url = f"{devnet.get_url(node)}/evm/{rollup}"
        with SyncEvmClient(devnet.get_url(node)) as client:
            for _ in range(3):
                assert client.transact(Call(rollup, RECIPIENT, value=1, key=derive_key(0))).is_committed
        balance = ["0x" + RECIPIENT.hex(), "finalized"]
        wait_until(lambda: call(self.url, "eth_getBalance", *balance) == "0x3", 30, "the last payment")
        block = call(self.url, "eth_getBlockByNumber", "safe", True)
        self._calls: dict[str, list[Any]] = {"eth_getBalance": balance}
        for transaction in block["transactions"]:
            self._calls["eth_getTransactionCount"] = [transaction["from"], "pending"]
            self._calls["eth_getTransactionReceipt"] = [transaction["hash"]]
        self._expected = {method: call(self.url, method, *params) for method, params in self._calls.items()}

    def list_answered(self, query: str = "") -> list[str]:
        """Repeat the reads, and return the methods of those that had a result."""
        answered = []
        for method, params in self._calls.items():
            (response,) = call_batch(self.url + query, method, [params], 30)
            if "error" not in response:
                assert response["result"] == self._expected[method]
                answered.append(method)
        return answered

    def read(self, query: str = "") -> bool:
        """Repeat the reads, and return whether all of them had a result."""
        return self.list_answered(query) == list(self._calls)

    def is_syncing(self) -> bool:
        return call(self.url, "eth_syncing") is not False

    def wait_for_recovery(self) -> None:
        wait_until(lambda: self.read() and not self.is_syncing(), 90, "the current state")


def delete_store(home: Path) -> None:
    for name in (BLOCK_DIRECTORY, SNAPSHOT_DIRECTORY, STATE_DIRECTORY):
        shutil.rmtree(home / name)
    for path in home.glob(f"{INDEX_FILE}*"):
        path.unlink()


def test_A39_relay_refuses_an_executor_that_is_behind_the_last_one_also_after_its_own_restart() -> None:
    with Devnet(1, "chain:evm:executors=3", time="virtual", seed=1) as devnet:
        devnet.partition("chain-2", ["val0", "chain-0", "chain-1"])
        indexer = Indexer(devnet, "val0")
        devnet.kill("chain-0")
        devnet.kill("chain-1")
        assert indexer.is_syncing()
        assert not indexer.read()
        devnet.restart("val0")
        assert not indexer.read()
        devnet.heal(wait=False)
        indexer.wait_for_recovery()


@pytest.mark.parametrize("rollup", ["chain", "embedded"])
def test_node_without_peers_serves_only_final_results_after_a_power_cut_unless_asked_for_its_old_state(
    rollup: str,
) -> None:
    with Devnet(1, "chain:evm:executors=1,embedded:evm", time="virtual", seed=1) as devnet:
        indexer = Indexer(devnet, "chain-0", rollup)
        height = devnet.get_height("chain-0")
        devnet.power_cut("chain-0")
        devnet.kill("val0")
        devnet.restart("chain-0")
        assert devnet.get_height("chain-0") >= height
        assert indexer.list_answered() == ["eth_getTransactionReceipt"]
        assert call(indexer.url, "eth_getBlockByNumber", "0x1", False)["number"] == "0x1"
        for tag in ("latest", "0xffff"):
            (response,) = call_batch(indexer.url, "eth_getBlockByNumber", [[tag, False]], 30)
            assert response["error"]["data"] == {"reason": "behind"}
        assert indexer.read("?allow_stale=true")
        assert indexer.is_syncing()
        devnet.heal(wait=False)
        indexer.wait_for_recovery()


@pytest.mark.release
@pytest.mark.parametrize("is_pruned", [False, True])
def test_node_that_has_lost_its_store_refuses_reads_until_it_has_caught_up(is_pruned: bool) -> None:
    options = (
        ["--retain", "8", "--set", "storage.retain_empty_heights=0", "--param", "snapshot_interval_heights=8"]
        if is_pruned
        else []
    )
    with Devnet(1, "chain:evm:executors=3", options=options, time="virtual", seed=1) as devnet:
        devnet.wait_for_height(["val0"], 20)
        indexer = Indexer(devnet, "chain-0")
        devnet.kill("chain-0")
        devnet.wait_for_height(["val0"], devnet.get_height("val0") + 40)
        assert (devnet.call("val0", "seq_status")["oldest_height"] > 20) == is_pruned
        delete_store(devnet.get_home("chain-0"))
        devnet.partition("chain-0", ["val0", "chain-1", "chain-2"])
        devnet.restart("chain-0")
        assert not indexer.read()
        assert indexer.is_syncing()
        devnet.heal(wait=False)
        devnet.delay("val0", 300, to="chain-0")
        indexer.wait_for_recovery()


@pytest.mark.release
def test_node_that_restarts_while_it_replaces_a_lost_store_still_refuses_reads_and_filters() -> None:
    with Devnet(1, "chain:evm:executors=1", time="virtual", seed=1) as devnet:
        devnet.wait_for_height(["val0"], 150, 120)
        indexer = Indexer(devnet, "chain-0")
        devnet.kill("chain-0")
        delete_store(devnet.get_home("chain-0"))
        devnet.delay("val0", 300)
        devnet.restart("chain-0")
        devnet.wait_for_height(["chain-0"], 1)
        devnet.partition("chain-0")
        devnet.restart("chain-0")
        assert 0 < devnet.get_height("chain-0") < 150
        assert not indexer.read()
        assert "error" in call_batch(indexer.url, "eth_newBlockFilter", [[]], 30)[0]
        devnet.heal(wait=False)
        indexer.wait_for_recovery()


@pytest.mark.release
@needs_geth
def test_A37_geth_serves_nothing_older_after_a_crash_or_the_loss_of_its_data() -> None:
    with Devnet(1, "chain:geth:executors=1", strict=False) as devnet:
        indexer = Indexer(devnet, "val0")
        devnet.kill_client("chain-0")
        assert indexer.is_syncing()
        indexer.wait_for_recovery()

        home = devnet.get_home("chain-0")
        devnet.kill("chain-0")
        (home / GETH_DIRECTORY).rename(home / "lost")
        devnet.restart("chain-0")
        indexer.wait_for_recovery()

        # No other executor has these blocks, so geth stays at block 0.
        devnet.kill("chain-0")
        (home / GETH_DIRECTORY).rename(home / "lost-again")
        for path in home.glob(f"{BLOCKS_FILE}*"):
            path.unlink()
        devnet.restart("chain-0")
        assert not indexer.read()
        assert indexer.is_syncing()
