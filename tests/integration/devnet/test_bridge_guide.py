"""The example and the commands of docs/guides/bridge.md, with real nodes and a real anvil."""

from pathlib import Path

import pytest

from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.testing import wait_until
from sequencer.testing.devnet.l1.anvil import Anvil
from tests.support.cli import JsonCli
from tests.support.geth import needs_geth
from tests.support.guides import read_blocks
from tests.support.repository import ROOT
from tests.support.terminal import Terminal
from tests.support.tools import NODE_MODULES, SOLC, needs_engine, needs_foundry, needs_node

pytestmark = [needs_engine, needs_foundry, pytest.mark.release]
KEY = f"0x{derive_key(0).hex()}"
BOB = f"0x{get_address(derive_key(1)).hex()}"


@pytest.mark.guide("bridge", "example bridge")
def test_B10_example_deposits_trades_forces_withdraws_and_exits_through_a_full_node(terminal: Terminal) -> None:
    checks = "deposited", "registered", "traded", "forced", "withdrawn", "paid_once", "not_early", "exited"
    assert terminal.run("example", "--json").result["checks"] == dict.fromkeys(checks, True)


@pytest.mark.timeout(600)
@pytest.mark.guide("bridge", "Start a devnet with an L1", "Deposit", "Withdraw", "Force a transaction")
@pytest.mark.guide("bridge", "Freeze and exit")
def test_B10_commands_deposit_withdraw_force_and_exit_from_a_home_and_a_proof_file(
    terminal: Terminal, capsys: pytest.CaptureFixture[str]
) -> None:
    cli = JsonCli(capsys)
    terminal.start_pruned_devnet("--epoch-seconds 2")
    terminal.enter(f"RPC={terminal.devnet['rpc']} L1_URL={terminal.devnet['l1']['rpc']} KEY={KEY} BOB={BOB}")
    assert terminal.follow("Deposit")["status"].startswith("committed")
    assert cli("bridge", "withdraw", "alpha", "0.5ether", "--from", "alice", "--no-collect")["status"] == "withdrawn"
    assert [terminal.run(f"withdraw {rollup}")["ether"] for rollup in ("alpha", "evm-a")] == ["1.5", "1"]
    assert cli("bridge", "withdraw")["status"] == "nothing_due"
    assert terminal.follow("Force a transaction")["status"].startswith("committed")
    stale = terminal.enter("cast mktx $BOB --nonce 0 --gas-limit 21000 --private-key $KEY --rpc-url $RPC/evm/evm-a")
    assert cli("bridge", "force", stale.output.strip(), code=3)["cause"] == "outcome_unknown"
    assert cli("bridge", "exit", code=2)["error"] == "NotFrozen"
    assert cli("bridge", "freeze", code=2)["error"] == "FreezeTooEarly"

    assert terminal.follow("Freeze and exit")["status"] == "paid"
    by_home = ("bridge", "exit", "--private-key", derive_key(5).hex(), "--home", "bridge-demo/val3")
    assert cli(*by_home)["ether"] == "20000"
    assert cli(*by_home)["status"] == "nothing_due"

    cli("fault", "restart", "val3")
    status = cli("bridge", "status")
    payee = f"0x{get_address(derive_key(4)).hex()}"
    assert status["frozen"]
    source = ("--rpc", terminal.devnet["validators"][3]["rpc"], "--epoch", status["anchored_epochs"] - 1)
    cli("proof", "get", "solvency", "--address", payee, "--asset", "eth", "--out", "proof", *source)
    cli("fault", "kill", "val3")
    assert cli("bridge", "exit", "--to", payee, "--proof", "proof")["ether"] == "20000"


@needs_geth
@pytest.mark.guide("bridge", "Bridge to your own chain")
@pytest.mark.guide("registration", "rollup register", "--executes", "account pay", "sequencer node", "set-executor")
def test_A57_new_account_on_a_registered_geth_rollup_receives_swaps_and_withdraws(terminal: Terminal) -> None:
    terminal.start_pruned_devnet(replace={"--epoch-seconds 5": "--epoch-seconds 2"})
    terminal.run("rollup register", replace={"--fund 0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266 ": ""})
    terminal.follow("Register a rollup")
    terminal.follow(before="withdraw --to")
    wait_until(lambda: terminal.run("withdraw --to")["status"] == "paid", 120, "the payment")
    assert float(terminal.enter(f"cast balance $NEW --ether --rpc-url {terminal.devnet['l1']['rpc']}").output) == 1


@needs_node
@pytest.mark.guide("l1-messages", "Send a message")
def test_contracts_from_forge_exchange_a_message_in_each_direction_through_viem(terminal: Terminal) -> None:
    terminal.start_pruned_devnet()
    Path("sequencer").symlink_to(ROOT / "sequencer")
    terminal.follow(before="npm install")
    terminal.run("npm install", replace={"npm install --prefix greeter viem": f"ln -s {NODE_MODULES} greeter"})
    for language, path in (("solidity", "greeter/src/Greeters.sol"), ("js", "greeter/greet.mjs")):
        (source,) = read_blocks("l1-messages", "Send a message", language)
        Path(path).write_text(source)
    terminal.enter(f"export FOUNDRY_SOLC={SOLC} L1_URL={terminal.devnet['l1']['rpc']}")
    terminal.follow()


@needs_node
@pytest.mark.guide("l1-messages", "Bridge an ERC-20 token")
def test_token_example_asks_for_its_packages_and_then_deposits_moves_withdraws_and_exits(terminal: Terminal) -> None:
    assert "npm install" in terminal.run("example", code=2).output
    Path("node_modules").symlink_to(NODE_MODULES)
    checks = "deposited", "moved", "withdrawn", "exited"
    assert terminal.run("example", "--json").result["checks"] == dict.fromkeys(checks, True)


@pytest.mark.guide("bridge", "Use an existing chain", "Relay checkpoints")
def test_networks_deploy_to_an_existing_chain_and_a_relayer_anchors_an_epoch(
    terminal: Terminal, l1_anvil: Anvil
) -> None:
    terminal.enter(f"L1_URL={l1_anvil.url} KEY={KEY} ADDRESS={BOB} RELAYER_KEY=0x{derive_key(2).hex()}")
    terminal.enter(f"VALIDATORS=a={terminal.get_address(21000)} RPC=http://{terminal.get_address(21003)}")
    terminal.stop(terminal.run("sequencer devnet", "--validators 1", {"http://127.0.0.1:8545": l1_anvil.url}))
    terminal.run("sequencer init", "--param epoch_ms=1000")
    terminal.enter("sequencer node --home net/a")
    terminal.run("bridge relay", "--interval 0.2")
    Path("net/a/keys/relayer.hex").write_text(derive_key(3).hex())
    terminal.follow("Relay checkpoints")
