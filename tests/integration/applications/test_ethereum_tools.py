"""Unmodified ethers, web3.py, cast and forge against a devnet. Each test signs with an account of its own."""

from __future__ import annotations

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
from tests.support.tools import SOLC, TOOL_PATH, needs_foundry, needs_node

pytestmark = [pytest.mark.slow, needs_node, needs_foundry]
HERE = Path(__file__).parent


@dataclass(frozen=True)
class Project:
    """A copy of the Foundry project in this directory."""

    root: Path

    @property
    def artifact(self) -> Path:
        return self.root / "out/Counter.sol/Counter.json"

    def run(self, *command: str | Path, is_success: bool = True) -> str:
        """Return the standard output of a command, or the standard error of one that must fail."""
        environment = {**os.environ, "PATH": TOOL_PATH, "HOME": str(self.root), "FOUNDRY_SOLC": str(SOLC)}
        result = subprocess.run(
            command, cwd=self.root, env=environment, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_SECONDS
        )
        assert (result.returncode == 0) == is_success, result.stdout + result.stderr
        return (result.stdout if is_success else result.stderr).strip()

    def read_total(self, url: str, counter: str) -> int:
        return int(self.run("cast", "call", counter, "total()(uint256)", "--rpc-url", url))


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Project:
    project = Project(shutil.copytree(HERE / "foundry", tmp_path_factory.mktemp("foundry") / "project"))
    project.run("forge", "build")
    return project


@pytest.fixture
def url(devnet: DevnetProcess) -> str:
    return f"{devnet.ready['validators'][0]['rpc']}/evm/evm-a"


def get_key(index: int) -> str:
    return "0x" + derive_key(index).hex()


@pytest.mark.parametrize(("scheme", "account"), [("http", 4), ("ws", 5)])
def test_ethers_deploys_sends_listens_and_recognizes_errors(
    project: Project, url: str, scheme: str, account: int
) -> None:
    output = project.run("node", HERE / "ethers.mjs", url.replace("http", scheme), get_key(account), project.artifact)
    assert json.loads(output) == {"chainId": 901, "total": 7}


def test_web3py_deploys_sends_filters_and_decodes_reverts(project: Project, url: str) -> None:
    from web3 import Web3  # The import takes a second, which other tests should not pay during collection.
    from web3.exceptions import ContractCustomError, ContractLogicError
    from web3.middleware import SignAndSendRawMiddlewareBuilder

    web3, artifact = Web3(Web3.HTTPProvider(url)), json.loads(project.artifact.read_text())
    assert web3.is_connected()
    web3.middleware_onion.inject(SignAndSendRawMiddlewareBuilder.build(get_key(6)), layer=0)
    sender = web3.eth.default_account = web3.eth.account.from_key(get_key(6)).address
    factory = web3.eth.contract(abi=artifact["abi"], bytecode=artifact["bytecode"]["object"])
    address = web3.eth.wait_for_transaction_receipt(factory.constructor(5).transact())["contractAddress"]
    assert address is not None
    counter = factory(address)
    events = counter.events.Added.create_filter(from_block="latest")

    receipt = web3.eth.wait_for_transaction_receipt(counter.functions.add(2).transact())
    assert (receipt["status"], counter.functions.total().call()) == (1, 7)
    assert [dict(log["args"]) for log in events.get_new_entries()] == [{"sender": sender, "amount": 2, "total": 7}]
    assert len(counter.events.Added.get_logs(from_block=receipt["blockNumber"])) == 1
    assert receipt["transactionHash"] in web3.eth.get_block(receipt["blockNumber"])["transactions"]
    with pytest.raises(ContractLogicError, match="amount is zero"):
        counter.functions.add(0).transact()
    with pytest.raises(ContractCustomError, match=keccak(b"TooLarge(uint256)")[:4].hex()):
        counter.functions.add(101).call()


def test_forge_create_deploys_a_contract_that_cast_can_use(project: Project, url: str) -> None:
    rpc = ("--rpc-url", url)
    signed = (*rpc, "--private-key", get_key(7), "--json")
    created = project.run("forge", "create", "Counter", *signed, "--broadcast", "--constructor-args", "5")
    counter = json.loads(created)["deployedTo"]
    assert project.run("cast", "chain-id", *rpc) == "901"

    receipts = [
        json.loads(project.run("cast", "send", counter, "add(uint256)", "2", *signed, *options))
        for options in ((), ("--legacy",))
    ]
    assert [(receipt["status"], receipt["type"]) for receipt in receipts] == [("0x1", "0x2"), ("0x1", "0x0")]
    assert project.read_total(url, counter) == 9
    logs = project.run("cast", "logs", "--from-block", "0", "--address", counter, *rpc, "--json")
    assert [log["transactionHash"] for log in json.loads(logs)] == [each["transactionHash"] for each in receipts]
    block = json.loads(project.run("cast", "block", receipts[0]["blockHash"], "--full", *rpc, "--json"))
    assert receipts[0]["transactionHash"] in [transaction["hash"] for transaction in block["transactions"]]
    assert "amount is zero" in project.run("cast", "call", counter, "add(uint256)", "0", *rpc, is_success=False)


def test_forge_script_broadcasts_create_create2_and_calls(project: Project, url: str) -> None:
    project.run("forge", "script", "Deploy", "--rpc-url", url, "--private-key", get_key(8), "--broadcast")
    record = json.loads((project.root / "broadcast/Deploy.s.sol/901/run-latest.json").read_text())
    assert [receipt["status"] for receipt in record["receipts"]] == ["0x1"] * 4
    created, salted = record["transactions"][:2]
    assert (salted["transactionType"], salted["transaction"]["to"]) == ("CREATE2", "0x" + CREATE2_DEPLOYER.hex())
    assert [project.read_total(url, each["contractAddress"]) for each in (created, salted)] == [11, 22]


def test_viem_ethers_web3py_and_cast_read_a_system_transaction(project: Project, url: str) -> None:
    from web3 import Web3

    initcode = "0x" + "00" * 32 + "5f5fa0"  # A salt, and a constructor that emits a log.
    call = "0x" + CALLS_ADDRESS.hex(), "call(uint256,address,bytes)", "902", "0x" + CREATE2_DEPLOYER.hex(), initcode
    sent = json.loads(project.run("cast", "send", *call, "--rpc-url", url, "--private-key", get_key(7), "--json"))
    source = json.loads(
        project.run("cast", "rpc", "eth_getTransactionReceipt", sent["transactionHash"], "--rpc-url", url)
    )
    digest, remote_url = source["remoteTransactions"][0]["hash"], url.replace("evm-a", "evm-b")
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
    key, remote_url = derive_key(7), url.replace("evm-a", "evm-b")
    data = encode_call("call(uint256,address,bytes)", 902, CREATE2_DEPLOYER, keccak(b"a new salt"))
    with SyncEvmClient(url.removesuffix("/evm/evm-a")) as client:
        outcome = client.send_bundle([Call(901, CALLS_ADDRESS, data, key=key), Call(902, get_address(key), key=key)])
    digest = "0x" + outcome.item.hashes[1].hex()
    assert project.run("cast", "tx", digest, "transactionIndex", "--rpc-url", remote_url) == "1"
    assert "successfully executed" in project.run("cast", "run", digest, "--rpc-url", remote_url)
