"""Unmodified viem, ethers, web3.py and cast on the system transactions of cross-chain calls."""

import json
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from sequencer.api.contracts import CREATE2_DEPLOYER
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, SyncEvmClient
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS, DevnetProcess
from tests.support.tools import NODE_MODULES, SOLC, TOOL_PATH, needs_foundry, needs_node

pytestmark = [pytest.mark.release, needs_node, needs_foundry]
HERE = Path(__file__).parent


@dataclass(frozen=True)
class Project:
    """A copy of the Foundry project in this directory."""

    root: Path

    @property
    def artifact(self) -> Path:
        return self.root / "out/Counter.sol/Counter.json"

    def run(self, *command: str | Path, is_success: bool = True, seconds: float = COMMAND_TIMEOUT_SECONDS) -> str:
        """Return the standard output of a command, preceded by the standard error if it must fail."""
        environment = {**os.environ, "PATH": TOOL_PATH, "HOME": str(self.root), "FOUNDRY_SOLC": str(SOLC)}
        result = subprocess.run(
            command, cwd=self.root, env=environment, capture_output=True, text=True, timeout=seconds
        )
        assert (result.returncode == 0) == is_success, result.stdout + result.stderr
        return (result.stdout if is_success else result.stderr + result.stdout).strip()

    def read_total(self, url: str, counter: str) -> int:
        return int(self.run("cast", "call", counter, "total()(uint256)", "--rpc-url", url))


def make_hardhat_project(parent: Path, settings: str) -> Project:
    """Copy the Hardhat project. `settings` is a module that exports its networks and any other configuration."""
    root = shutil.copytree(HERE / "hardhat", parent / "hardhat")
    (root / "node_modules").symlink_to(NODE_MODULES)
    (root / "settings.js").write_text(settings)
    return Project(root)


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


@pytest.fixture
def url(devnet: DevnetProcess) -> str:
    return f"{devnet.ready['validators'][0]['rpc']}/evm/evm-a"


def get_key(index: int) -> str:
    return "0x" + derive_key(index).hex()


def test_viem_ethers_web3py_and_cast_read_a_system_transaction(project: Project, url: str) -> None:
    from web3 import Web3

    initcode = "0x" + "00" * 32 + "5f5fa0"  # A salt, and a constructor that emits a log.
    call = "0x" + CALLS_ADDRESS.hex(), "call(uint256,address,bytes)", "902", "0x" + CREATE2_DEPLOYER.hex(), initcode
    sent = json.loads(project.run("cast", "send", *call, "--rpc-url", url, "--private-key", get_key(7), "--json"))
    source = json.loads(
        project.run("cast", "rpc", "eth_getTransactionReceipt", sent["transactionHash"], "--rpc-url", url)
    )
    digest = source["remoteTransactions"][0]["hash"]
    remote_url = url.replace("evm-a", "evm-b")
    link = {"chainId": hex(901), "hash": source["transactionHash"]}
    sender = "0x" + "00" * 20

    output = json.loads(project.run("node", HERE / "system_transaction.mjs", remote_url, digest))
    assert output == {"source": link, "senders": [sender, sender], "logs": [1, 1]}
    receipt = json.loads(project.run("cast", "receipt", digest, "--rpc-url", remote_url, "--json"))
    assert receipt["sourceTransaction"] == link
    assert project.run("cast", "tx", digest, "from", "--rpc-url", remote_url) == sender
    assert digest in project.run("cast", "block", receipt["blockHash"], "--full", "--rpc-url", remote_url)
    eth = Web3(Web3.HTTPProvider(remote_url)).eth
    assert dict(eth.get_transaction_receipt(digest))["sourceTransaction"] == link
    assert eth.get_transaction(digest) in eth.get_block(receipt["blockHash"], True)["transactions"]


def test_cast_replays_a_transaction_that_follows_a_system_transaction(project: Project, url: str) -> None:
    key = derive_key(7)
    remote_url = url.replace("evm-a", "evm-b")
    data = encode_call("call(uint256,address,bytes)", 902, CREATE2_DEPLOYER, keccak(b"a new salt"))
    with SyncEvmClient(url.removesuffix("/evm/evm-a")) as client:
        outcome = client.send_bundle([Call(901, CALLS_ADDRESS, data, key=key), Call(902, get_address(key), key=key)])
    digest = "0x" + outcome.item.hashes[1].hex()
    assert project.run("cast", "tx", digest, "transactionIndex", "--rpc-url", remote_url) == "1"
    assert "successfully executed" in project.run("cast", "run", digest, "--rpc-url", remote_url)
