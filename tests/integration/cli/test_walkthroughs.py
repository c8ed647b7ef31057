"""Follow the tutorial and the guides. Other parts of the guides are beside the tests of their subjects."""

import json
import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from sequencer.sdk import format_address, parse_address
from sequencer.testing import Devnet, wait_until
from sequencer.testing.rpc import call
from tests.support.guides import list_steps
from tests.support.repository import ROOT
from tests.support.terminal import WAIT_SECONDS, Terminal
from tests.support.tools import SOLC, needs_engine, needs_foundry, needs_node

SWAP = "docs/examples/bundles/swap.json"


@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.guide("README", "sequencer devnet", "swap.json", "account balance", "bundle trace")
def test_quick_start_works_while_one_validator_is_dead_or_paused(terminal: Terminal) -> None:
    terminal.start_pruned_devnet()
    devnet = Devnet.attach()
    sale = json.loads(Path(SWAP).read_text())
    validator = "val0"  # This is the hardest case, because it is also the devnet's default RPC node.
    for sales, fault in enumerate([devnet.kill, devnet.pause], start=1):
        sale["legs"][1]["conditions"][0]["nonce"] = sales - 1  # Bob sells once per nonce.
        Path("sale.json").write_text(json.dumps(sale))
        fault(validator)
        terminal.pending = list_steps("README", "swap.json", "account balance", "bundle trace")
        for _ in range(3):
            terminal.run("swap.json", replace={SWAP: "sale.json"})
        terminal.run("bundle trace", replace={"is 0": f"is {sales - 1}", "0, got 1": f"{sales - 1}, got {sales}"})
        terminal.run("account balance", replace={"999993": 10**6 - 7 * sales, "1000009": 10**6 + 9 * sales})
        devnet.heal()
        devnet.wait_until_synced(validator, devnet.validators, WAIT_SECONDS)


@needs_engine
@pytest.mark.guide("cross-chain-calls", "Try it")
@pytest.mark.release
def test_cross_chain_calls_print_what_the_guide_shows_without_foundry(terminal: Terminal) -> None:
    terminal.enter(f"PATH='{Path(sys.executable).parent}{os.pathsep}{os.defpath}'")
    terminal.start_pruned_devnet("--validators 1")
    terminal.follow()


@pytest.mark.guide("tutorial")
@pytest.mark.parametrize("is_pruned", [False, pytest.param(True, marks=pytest.mark.release)])
def test_programs_and_commands_print_what_the_tutorial_shows(terminal: Terminal, is_pruned: bool) -> None:
    text = (ROOT / "docs/tutorial.md").read_text()
    for name, program in re.findall(r"this as `(\w+\.py)`:\n\n```python\n(.*?)```", text, re.DOTALL):
        Path(name).write_text(program)
    devnet = terminal.start_pruned_devnet() if is_pruned else terminal.run("sequencer devnet")
    terminal.follow(before="Verify the receipt")
    terminal.stop(devnet)
    terminal.follow()


@pytest.mark.release
@needs_engine
@needs_node
@needs_foundry
@pytest.mark.guide("evm")
@pytest.mark.guide("encrypted-bundles", "--leg")
@pytest.mark.guide("light-client", "Proving a cross-chain transaction")
def test_commands_print_what_the_evm_guide_shows(terminal: Terminal) -> None:
    shutil.copytree(ROOT / "sequencer/api/contracts/src", "sequencer/api/contracts/src")
    shutil.copy(ROOT / "foundry.toml", ".")
    terminal.start_pruned_devnet("--validators 1")
    shutil.copy(terminal.devnet["genesis"], ".")
    terminal.enter(f"export FOUNDRY_SOLC='{SOLC}' GENESIS=genesis.bin")
    terminal.follow(before="proof get effects")
    transfer = "$GOLD 'transferCrossChain(uint256,address,uint256)' 902 $BOB 5"
    sent = terminal.enter(f"cast send {transfer} --private-key $KEY --rpc-url $RPC/evm/evm-a")
    terminal.enter(f"HASH={sent['transactionHash']}")
    assert terminal.follow().has_printed("VALID  swap.proof", "…evm-b…")


@pytest.mark.release
@pytest.mark.guide("bundles")
@pytest.mark.guide("encrypted-bundles", "bundle.json")
@pytest.mark.guide("light-client", "Verifying offline")
@pytest.mark.guide("accounts")
def test_commands_of_the_guides_to_bundles_and_accounts_succeed(terminal: Terminal) -> None:
    terminal.start_pruned_devnet("--validators 1")
    for file in ("docs/examples/bundles/bundle.json", "demo/genesis.bin"):
        shutil.copy(file, ".")
    assert terminal.follow()["status"].startswith("committed")


@pytest.mark.release
@pytest.mark.guide("data-rollups", "Publish and follow")
def test_follower_prints_the_published_entries(terminal: Terminal) -> None:
    terminal.start_pruned_devnet("--validators 1")
    terminal.run("bundle publish")
    signer = format_address(parse_address(terminal.devnet["accounts"][0]["address"]))
    terminal.run("bundle follow", replace={"12.": "….", "0x5B1c09E2…": signer})


@pytest.mark.release
@pytest.mark.guide("light-client", "Proof of solvency")
def test_solvency_proof_of_a_devnet_account_verifies(terminal: Terminal) -> None:
    terminal.start_pruned_devnet("--validators 1", {"--epoch-seconds 10": "--epoch-seconds 1"})
    address = terminal.run("account balance")["address"]
    wait_until(lambda: terminal.call("seq_status")["epoch"] > 0, WAIT_SECONDS, "the end of an epoch")
    terminal.run("proof get", replace={"0x...": address})
    assert terminal.follow().has_printed("VALID  alice.proof")


@pytest.mark.release
@needs_engine
@needs_foundry
@pytest.mark.guide("migration", "Start from a working project", "Existing contracts", "Test controls")
def test_devnet_starts_from_the_state_of_anvil_and_obeys_its_controls(terminal: Terminal) -> None:
    terminal.run("sequencer new")
    assert Path("my-app/foundry.toml").exists()
    anvil = terminal.run("anvil --dump-state", "--port 0")
    contract = "0x" + "77" * 20
    (address,) = re.findall("Listening on (.*)", anvil.output)
    call(f"http://{address}", "anvil_setCode", contract, "0x5f00")
    terminal.stop(anvil)
    terminal.start_pruned_devnet("--validators 1")
    assert terminal.follow("Test controls").has_printed("true")
    assert call(f"{terminal.devnet['rpc']}/evm/evm-b", "eth_getCode", contract, "latest") == "0x5f00"


@pytest.mark.release
@pytest.mark.guide("local-cluster")
@pytest.mark.guide("fault-injection", "Inject faults by hand")
def test_local_devnet_takes_faults_and_keeps_its_home(terminal: Terminal) -> None:
    devnet = terminal.start_pruned_devnet()
    terminal.run("example swap")
    terminal.run("fault partition")
    assert "partition" in terminal.run("fault list").output
    terminal.run("fault heal")
    terminal.stop(devnet)
    terminal.stop(terminal.run("--rollups", "--validators 1"))
    devnet = terminal.run("--ready-file", "--validators 1")
    assert Path("ready.json").exists()
    terminal.stop(devnet)
    assert (Path("ready.json").exists(), Path("devnet-data/full0").exists()) == (False, True)


@pytest.mark.release
@needs_node
@pytest.mark.guide("byzantine-nodes", "Run Byzantine validators")
@pytest.mark.guide("conformance", "Run your own node")
def test_devnets_with_byzantine_and_foreign_nodes_execute_blocks(terminal: Terminal) -> None:
    terminal.stop(terminal.run("equivocating_leader"))
    terminal.stop(terminal.run("false_attestations", "--validators 1"))
    terminal.run("--node", replace={"tests/": f"{ROOT}/tests/"})
    wait_until(lambda: terminal.call("seq_status")["peers"] == 3, WAIT_SECONDS, "the program to connect")
