"""A team adds a data, a transfer and a geth rollup to a running devnet, and replaces an executor (A49-A53)."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from sequencer.api.genesis_file import read_genesis
from sequencer.api.mnemonic import derive_key
from sequencer.node.extensions.execution_clients.geth.connection import GETH_VERSION
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, BundleBuilder, SyncClient, operation
from sequencer.sdk.evm import Call, SyncEvmClient
from sequencer.testing import wait_until
from sequencer.testing.rpc import call
from tests.support.devnet import STOP_TIMEOUT_SECONDS, DevnetProcess, start_devnet
from tests.support.geth import needs_geth
from tests.support.terminal import Terminal
from tests.support.tools import needs_foundry

pytestmark = pytest.mark.release

KEY = derive_key(0)
RECIPIENT = b"\x77" * 20
OPTIONS = (
    *("--validators", "1", "--rollups", "alpha", "--epoch-seconds", "2", "--param", "idle_ms=100"),
    # A bundle that times out has a receipt only if the retention exceeds its 64 heights.
    *("--retain", "100", "--set", "storage.retain_empty_heights=0"),
)


@contextmanager
def run_executor(devnet: DevnetProcess, rollup: str, home: Path, source: str | None = None) -> Iterator[str]:
    """Run a new node of a rollup, give it the only seat, and yield its RPC URL once its key is in force."""
    joining = "--full-node", "--executes", rollup, "--from", source or devnet.ready["rpc"]
    devnet.run_json("init", *joining, "--home", str(home), "--rpc", "127.0.0.1:0")
    command = [sys.executable, "-m", "sequencer", "node", "--home", str(home), "--json", "--stop-when-stdin-closes"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=devnet.environment) as node:
        assert node.stdin is not None
        assert node.stdout is not None
        try:
            url = json.loads(node.stdout.readline())["rpc"]
            wait_until(lambda: not call(url, "seq_status")["problems"], 120, "the node to catch up")
            devnet.run_json("rollup", "set-executor", rollup, "--home", str(home), "--key", "alice", "--wait")
            yield url
        finally:
            node.stdin.close()
            try:
                node.wait(STOP_TIMEOUT_SECONDS)
            finally:
                node.kill()


def wait_for_height(client: SyncClient, height: int, is_pruned: bool = False) -> None:
    """Follow a node's blocks until it has executed a height, or has pruned it."""

    def is_reached() -> bool:
        status = client.get_status()
        return bool((status.oldest_height - 1 if is_pruned else status.height) >= height)

    wait_until(is_reached, 120, f"height {height}")


def move_gold(client: SyncClient, alice: Account, source: str, target: str, amount: int) -> bytes:
    """Move gold and publish that in one bundle, and return its id."""
    builder = BundleBuilder(client.genesis).add_leg(source, alice, [operation("burn", "gold", amount)])
    builder.add_leg(target, alice, [operation("mint", "gold", alice.address, amount)])
    receipt = client.transact(builder.add_data("news", alice, [b"moved"]), alice, seconds=90)
    assert (receipt.status, receipt.reason) == (Status.COMMIT, "")
    return receipt.bundle_id


def pay_ether(url: str, rollup: str) -> int:
    """Send one wei through an executor, and return the recipient's balance."""
    with SyncEvmClient(url) as evm:
        evm.transact(Call(rollup, RECIPIENT, key=KEY, value=1))
        return int(evm.get_balance(rollup, RECIPIENT))


@needs_geth
@needs_foundry
@pytest.mark.guide("external-executors", "Start two external rollups")
@pytest.mark.guide("registration", "Register a rollup")
@pytest.mark.guide("geth", "Use geth")
@pytest.mark.guide("rollup-nodes", "Run a rollup node")
@pytest.mark.guide("geth", "Change the version of geth")
@pytest.mark.guide("external-executors", "Replace a key", "Promote a standby")
def test_A53_geth_rollup_of_the_guide_registers_and_moves_to_an_operators_geth_a_new_key_and_a_standby(
    terminal: Terminal,
) -> None:
    terminal.enter(f"KEY=0x{KEY.hex()} RECIPIENT=0x{RECIPIENT.hex()}")
    terminal.start_pruned_devnet("--epoch-seconds 1", {"executors=3": "executors=1"})
    assert terminal.follow("Start two external rollups")["status"] == "1 (success)"

    executor = terminal.follow("Register a rollup", before="set-executor")
    assert float(terminal.follow("Register a rollup").output) == 1
    terminal.stop(executor)

    terminal.run("geth_version", replace={GETH_VERSION: "1.0.0"})
    executor = terminal.enter("sequencer node --home mychain-0")
    wait_until(lambda: "geth@v1.0.0" in executor.output, 120, "the refusal of geth's version")
    terminal.stop(executor)
    terminal.run("geth_version")

    terminal.follow("Use geth", before="--authrpc")
    ports = f"--http.port {terminal.get_port(8545)} --authrpc.port {terminal.get_port(8551)} --port 0"
    terminal.run("--authrpc", f"{ports} --nat none --ipcdisable")
    executor = terminal.follow("Use geth")
    terminal.wait_until_healthy(8700)
    assert float(terminal.run("cast balance").output) == 1

    terminal.follow("Run a rollup node")
    terminal.wait_until_healthy(8701)
    terminal.follow("Replace a key", "Promote a standby")
    terminal.stop(executor)
    assert pay_ether(f"http://{terminal.get_address(8701)}", "mychain") == 1
    assert call(f"http://{terminal.get_address(8701)}", "seq_status")["seat"] == 0


def test_A53_rollups_register_and_get_a_new_executor_after_pruning(tmp_path: Path) -> None:
    with start_devnet(tmp_path, *OPTIONS) as devnet, ExitStack() as stack, ExitStack() as first:
        genesis = read_genesis(Path(devnet.ready["genesis"]))
        client = stack.enter_context(SyncClient(devnet.ready["validators"][0]["rpc"], genesis))
        alice = Account(client.get_dev_accounts()[0].seed)
        for name, *options in (
            ("news", "--vm", "data"),
            ("ledger", "--vm", "transfer", "--executors", "1"),
        ):
            devnet.run_json("rollup", "register", name, *options, "--key", "alice")
        ledger = first.enter_context(run_executor(devnet, "ledger", tmp_path / "ledger"))
        client.sync_rollups()
        move_gold(client, alice, "alpha", "ledger", 7)

        wait_for_height(client, client.get_status().height, is_pruned=True)
        successor = stack.enter_context(run_executor(devnet, "ledger", tmp_path / "successor", ledger))
        first.close()
        bundle_id = move_gold(client, alice, "ledger", "alpha", 7)

        proof = client.get_receipt(bundle_id).proof
        assert proof is not None
        with SyncClient(successor, genesis) as light:
            wait_for_height(light, client.get_status().height)
            receipt = light.verify_receipt(proof, bundle_id)
            names = light.sync_rollups()
        assert [names.get_rollup(each).name for each in receipt.rollups] == ["ledger", "alpha", "news"]


def test_A53_embedded_and_secured_rollups_register_and_a_seat_is_transferred(tmp_path: Path) -> None:
    options = "--validators", "1", "--rollups", "alpha,old:evm", "--epoch-seconds", "1", "--param", "challenge_ms=500"
    with start_devnet(tmp_path, *options) as devnet, ExitStack() as stack:
        url = devnet.ready["validators"][0]["rpc"]
        client = stack.enter_context(SyncClient(url, read_genesis(Path(devnet.ready["genesis"]))))
        evm = stack.enter_context(SyncEvmClient(url))
        alice = Account(client.get_dev_accounts()[0].seed)
        evm.transact(Call("old", RECIPIENT, key=KEY, value=1))
        for command in (
            f"register chain --vm evm --call-group 1 --fund 0x{get_address(KEY).hex()} --fee-recipient 0x{'88' * 20}",
            "register safe --vm transfer --executors 1 --security optimistic",
            "transfer-seat safe --to alice",
            "register news --vm data --wait",
        ):
            devnet.run_json("rollup", *command.split(), "--key", "bob")
        assert pay_ether(url, "chain") == 1
        quotas = {each.state_quota for each in client.sync_rollups().rollups if each.vm == "evm"}
        assert quotas == {4 << 30}
        with SyncEvmClient(url) as evm:
            evm.send_bundle(
                [Call(name, RECIPIENT, key=KEY, value=1, gas=30_000) for name in ("old", "chain")],
                encrypt=True,
                payer=alice,
            )
            assert evm.get_balance("chain", RECIPIENT) == 2
            assert evm.request("chain", "eth_getBlockByNumber", "latest", False)["miner"] == "0x" + "88" * 20
            assert evm.request("old", "eth_call", {"to": "0x" + RECIPIENT.hex()}, "0x1") == "0x"

        stack.enter_context(run_executor(devnet, "safe", tmp_path / "safe"))
        assert client.sync_rollups().get_rollup_by_name("safe").seat_accounts == (alice.address,)
        client.bond(alice, client.genesis.parameters.executor_bond)
        wait_until(lambda: not any(rollup.awaits_first_roots for rollup in client.get_directory().rollups), 60, "roots")
        send = operation("send", 4, "gold", alice.address, 7)
        client.transact(BundleBuilder(client.genesis).add_leg("alpha", alice, [send]), alice)
        height = client.get_status().height

        def is_step_final() -> bool:
            (safe,) = (rollup for rollup in client.get_status().rollups if rollup.name == "safe")
            return (safe.final_height or 0) >= height

        wait_until(is_step_final, 60, "a final step")
