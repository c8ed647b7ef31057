"""Unmodified Ethereum tools on every kind of rollup.

geth seals at most one block per second, so the tools spend most of their time waiting. They therefore run concurrently,
each with an account of its own, and a test only collects the outcome of one tool on one kind.
"""

import json
import re
import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from typing import TypeAlias

import pytest
import trio

from sequencer.api.contracts import CREATE2_DEPLOYER
from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.sdk.evm import EvmClient
from tests.integration.applications import test_uniswap as uniswap
from tests.integration.applications.test_ethereum_tools import HERE as APPLICATIONS
from tests.integration.applications.test_ethereum_tools import Project, get_key, make_hardhat_project
from tests.integration.kinds.chains import KINDS, Chain, run_on_each
from tests.integration.kinds.differences import list_failing_checks
from tests.support.geth import needs_geth
from tests.support.tools import needs_foundry, needs_node

pytestmark = [pytest.mark.release, needs_node, needs_foundry, needs_geth]
SCRIPTS = APPLICATIONS.parent / "devnet/eth_acceptance"
SCRIPT_SECONDS = 280
CONCURRENT_SCENARIOS = 9
COMPATIBILITY_CHECKS = "^(?!controls|state: a balance)|setBalance"
"""The omitted checks need 300 blocks, or change the time and history under the other tools."""

Scenario: TypeAlias = Callable[[Project, Chain], None]
Outcomes: TypeAlias = dict[tuple[Scenario, str], Future[None]]


def viem_passes_the_acceptance_script(project: Project, chain: Chain) -> None:
    output = project.run("node", SCRIPTS / "acceptance.mjs", chain.url, seconds=SCRIPT_SECONDS)
    assert output.endswith("40 passed, 0 failed")


def viem_fails_only_the_listed_compatibility_checks(project: Project, chain: Chain) -> None:
    command = ("node", SCRIPTS / "compat.mjs", chain.url, COMPATIBILITY_CHECKS, get_key(3))
    output = project.run(*command, is_success=False, seconds=SCRIPT_SECONDS)
    failed = re.findall("^FAIL +(.*)", output, re.MULTILINE)
    expected = list_failing_checks(chain.kind)
    assert output.endswith(f"{28 - len(expected)} passed, {len(expected)} failed"), failed
    assert all(map(str.startswith, sorted(failed), sorted(expected), strict=True)), failed


@cache
def deploy_exchange(node_url: str, rollup: str) -> uniswap.Exchange:
    async def deploy() -> uniswap.Exchange:
        async with EvmClient(node_url) as evm:
            return await uniswap.deploy_exchange(evm, rollup)

    return trio.run(deploy)


def swap_with_viem(project: Project, chain: Chain, *stranger_key: bytes) -> None:
    exchange = deploy_exchange(chain.node_url, chain.kind)
    arguments = map(to_hex, (exchange.router, *exchange.tokens, uniswap.KEY, *stranger_key))
    output = project.run("node", Path(__file__).with_name("swap.mjs"), chain.url, *arguments)
    assert json.loads(output) == ["success"] * 3


def viem_swaps_with_its_estimate_while_a_stranger_trades(project: Project, chain: Chain) -> None:
    swap_with_viem(project, chain, uniswap.OUTSIDER_KEY)


def ethers_deploys_sends_listens_and_recognizes_errors(project: Project, chain: Chain) -> None:
    for url in (chain.url, chain.url.replace("http", "ws")):
        output = project.run("node", APPLICATIONS / "ethers.mjs", url, get_key(4), project.artifact)
        assert json.loads(output) == {"chainId": chain.chain_id, "total": 7}


def hardhat_ignition_deploys_with_one_confirmation(project: Project, chain: Chain) -> None:
    settings = {
        "networks": {"chain": {"type": "http", "url": chain.url, "accounts": [get_key(5)]}},
        "ignition": {"requiredConfirmations": 1},  # An idle external rollup gives no further confirmations.
    }
    hardhat = make_hardhat_project(project.root, f"export default {json.dumps(settings)};")
    assert hardhat.run("env", f"COUNTER_ARTIFACT={project.artifact}", "node", "deploy.js") == "8"


def web3py_deploys_sends_filters_and_decodes_reverts(project: Project, chain: Chain) -> None:
    from web3 import Web3  # The import takes a second, which other tests should not pay during collection.
    from web3.exceptions import ContractCustomError, ContractLogicError
    from web3.middleware import SignAndSendRawMiddlewareBuilder

    web3 = Web3(Web3.HTTPProvider(chain.url))
    artifact = json.loads(project.artifact.read_text())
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


def forge_create_deploys_a_contract_that_cast_can_use(project: Project, chain: Chain) -> None:
    rpc = ("--rpc-url", chain.url)
    signed = (*rpc, "--private-key", get_key(7), "--json")
    created = project.run("forge", "create", "Counter", *signed, "--broadcast", "--constructor-args", "5")
    counter = json.loads(created)["deployedTo"]
    assert project.run("cast", "chain-id", *rpc) == str(chain.chain_id)

    receipts = [
        json.loads(project.run("cast", "send", counter, "add(uint256)", "2", *signed, *options))
        for options in ((), ("--legacy",))
    ]
    assert [(receipt["status"], receipt["type"]) for receipt in receipts] == [("0x1", "0x2"), ("0x1", "0x0")]
    assert project.read_total(chain.url, counter) == 9
    logs = project.run("cast", "logs", "--from-block", "0", "--address", counter, *rpc, "--json")
    assert [log["transactionHash"] for log in json.loads(logs)] == [each["transactionHash"] for each in receipts]
    block = json.loads(project.run("cast", "block", receipts[0]["blockHash"], "--full", *rpc, "--json"))
    assert receipts[0]["transactionHash"] in [transaction["hash"] for transaction in block["transactions"]]
    assert "amount is zero" in project.run("cast", "call", counter, "add(uint256)", "0", *rpc, is_success=False)


def forge_script_broadcasts_create_create2_and_calls(project: Project, chain: Chain) -> None:
    project.run("forge", "script", "Deploy", "--rpc-url", chain.url, "--private-key", get_key(8), "--broadcast")
    record = json.loads((project.root / f"broadcast/Deploy.s.sol/{chain.chain_id}/run-latest.json").read_text())
    assert [receipt["status"] for receipt in record["receipts"]] == ["0x1"] * 4
    created, salted = record["transactions"][:2]
    assert (salted["transactionType"], salted["transaction"]["to"]) == ("CREATE2", "0x" + CREATE2_DEPLOYER.hex())
    assert [project.read_total(chain.url, each["contractAddress"]) for each in (created, salted)] == [11, 22]


SCENARIOS: tuple[Scenario, ...] = (
    viem_passes_the_acceptance_script,
    viem_fails_only_the_listed_compatibility_checks,
    viem_swaps_with_its_estimate_while_a_stranger_trades,
    ethers_deploys_sends_listens_and_recognizes_errors,
    hardhat_ignition_deploys_with_one_confirmation,
    web3py_deploys_sends_filters_and_decodes_reverts,
    forge_create_deploys_a_contract_that_cast_can_use,
    forge_script_broadcasts_create_create2_and_calls,
)
"""The longest ones come first."""


@pytest.fixture(scope="module")
def outcomes(chains: list[Chain], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Outcomes]:
    """Start every scenario on every chain, each in its own copy of the compiled Foundry project."""

    def copy(root: Path) -> Project:
        return Project(shutil.copytree(root, tmp_path_factory.mktemp("foundry") / "project"))

    compiled = copy(APPLICATIONS / "foundry")
    compiled.run("forge", "build")
    # The import relies on its own filters for warnings, which pytest would reset while a thread is still importing.
    import_module("web3")
    with ThreadPoolExecutor(CONCURRENT_SCENARIOS) as pool:
        yield {
            (scenario, chain.kind): pool.submit(scenario, copy(compiled.root), chain)
            for scenario in SCENARIOS
            for chain in chains
        }
        pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_tool_works_on_every_kind(outcomes: Outcomes, scenario: Scenario, kind: str) -> None:
    outcomes[scenario, kind].result()


def test_viem_swaps_with_its_estimate_on_an_idle_chain(chains: list[Chain], outcomes: Outcomes, tmp_path: Path) -> None:
    wait(outcomes.values())
    run_on_each(chains, partial(swap_with_viem, Project(tmp_path)))
