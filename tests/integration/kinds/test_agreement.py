"""The kinds of Ethereum rollup behave alike, apart from the listed differences. Between tests, the chains are idle."""

import fnmatch
import os
import re
import time
from dataclasses import replace

import pytest

from scripts.compare_with_anvil import CLZ, Generator, apply
from scripts.support.hostile_programs import op
from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode
from sequencer.api.min_height import add_min_height
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.sdk.blocking import SyncClient
from sequencer.sdk.evm import Call
from sequencer.testing import rpc
from tests.integration.kinds.chains import KEY, RECIPIENT, SENDER, Chain, Json, make_reader, poll, run_on_each
from tests.integration.kinds.differences import AUTHORIZATIONS, DIFFERENCES, Difference, lacks_method, list_differences
from tests.integration.kinds.mismatches import find_mismatches
from tests.integration.kinds.random_requests import RandomUser
from tests.support.geth import needs_geth
from tests.support.repository import ROOT

pytestmark = [pytest.mark.release, needs_geth]
SEEDS = range(int(os.environ.get("SEQUENCER_TEST_KIND_SEEDS", "1")))
TIMESTAMP = 0x42
NUMBER = 0x43
MINUS_ONE = 2**256 - 1
NOW = bytes([TIMESTAMP])
COUNTER = op("SSTORE", 0, op("ADD", 1, op("SLOAD", 0))) + op("MSTORE", 0, op("SLOAD", 0)) + op("RETURN", 0, 32)


def make_guard(violation: bytes) -> bytes:
    """Return code that runs out of gas if `violation` pushes 1, and that succeeds if it pushes 0."""
    return op("MLOAD", op("MUL", 2**32, violation))


def wait_while_idle(chain: Chain) -> int:
    """Wait until the latest block is three seconds old, and return its timestamp."""
    timestamp = int(chain.read_block()["timestamp"], 16)
    poll(lambda: time.time() > timestamp + 3)
    return timestamp


def test_estimates_on_an_idle_chain_see_the_present_time(chains: list[Chain]) -> None:
    def check(chain: Chain) -> None:
        contract = chain.deploy(op("SSTORE", 0, NOW))  # Like a Uniswap pair, it needs more gas once time has passed.
        chain.transact(to=contract)
        opening = wait_while_idle(chain) + 2
        time_lock = {"from": SENDER, "input": make_guard(op("LT", NOW, opening))}
        assert "error" in chain.ask("eth_call", time_lock, "latest")
        chain.call("eth_call", time_lock, "pending")
        chain.call("eth_estimateGas", time_lock)
        gas = int(chain.call("eth_estimateGas", {"to": contract}), 16)
        assert chain.transact(to=contract, gas=gas)["status"] == "0x1"

    run_on_each(chains, check)


def test_simulation_just_after_a_block_has_the_next_number_and_meets_a_near_deadline(chains: list[Chain]) -> None:
    def check(chain: Chain) -> None:
        with chain.connect() as client:
            head = chain.read_block(chain.transact()["blockNumber"])
            output = client.simulate([Call(chain.kind, b"", make_reader(NUMBER, TIMESTAMP), key=KEY)]).legs[0].output
            assert int.from_bytes(output[:32]) == int(head["number"], 16) + 1
            assert int(head["timestamp"], 16) <= int.from_bytes(output[32:]) <= time.time() + 2
            deadline = make_guard(op("LT", int(head["timestamp"], 16) + 11, NOW))  # geth's default is 12 s later.
            assert client.send_bundle([Call(chain.kind, b"", deadline, key=KEY)]).is_committed

    run_on_each(chains, check)


def test_next_block_includes_a_bundle_as_soon_as_it_has_committed(chains: list[Chain]) -> None:
    def check(chain: Chain) -> None:
        call = Call(chain.kind, chain.deploy(COUNTER), key=KEY, gas=100_000)
        with chain.connect() as client, SyncClient(chain.node_url, client.client.genesis) as sequencer:
            for count in range(1, 6):
                item = chain.sign_bundle(client, [call])
                client.submit(item)
                outcome = sequencer.wait_for_final(item.id)
                assert outcome.reason == ""
                assert outcome.decided_height is not None
                # The validator knows the outcome before the executor does. This call waits only for the executor's
                # node, so geth has usually not imported the transaction when the following reads arrive.
                rpc.call(add_min_height(chain.url, outcome.decided_height), "eth_baseFee")
                assert chain.read_nonce() == item.transactions[0].nonce + 1
                assert int.from_bytes(client.simulate([call]).legs[0].output) == count + 1
                assert int(chain.call("eth_call", {"to": call.to}, "pending"), 16) == count + 1
            client.wait(item)

    run_on_each(chains, check)


@pytest.mark.parametrize("overrides", [{"gasLimit": hex(10**7)}, {"time": "0x1"}], ids=["gas limit", "earlier time"])
def test_next_block_with_overrides_has_the_hash_of_its_parent(chains: list[Chain], overrides: object) -> None:
    parent_hash = op("BLOCKHASH", op("ADD", bytes([NUMBER]), MINUS_ONE))
    call = {"from": SENDER, "input": make_guard(op("LT", parent_hash, 1))}
    reverting = {"from": SENDER, "input": op("REVERT", 0, 1)}
    for chain in chains:
        for method in ("eth_call", "eth_estimateGas"):
            chain.call(method, call, "pending", {}, overrides)
            error = chain.ask(method, reverting, "pending", {}, overrides)["error"]
            assert (error["code"], error["data"]) == (ErrorCode.EXECUTION_REVERTED, "0x00")


def test_transaction_that_offers_no_fee_is_refused_and_leaves_its_nonce_free(chains: list[Chain]) -> None:
    for chain in chains:
        nonce = chain.read_nonce()
        response = chain.ask("eth_sendRawTransaction", chain.sign(max_fee_per_gas=0, max_priority_fee_per_gas=0))
        assert "max fee per gas less than block base fee" in response["error"]["message"]
        assert chain.read_nonce() == nonce


@pytest.mark.parametrize(
    ("call", "output"),
    [
        ({"to": (0x100).to_bytes(20), "input": Generator(0).make_input(0x100)}, (1).to_bytes(32)),
        ({"to": (0x0B).to_bytes(20), "input": bytes(256)}, bytes(128)),
        ({"input": op("MSTORE", 0, apply(CLZ, 1)) + op("RETURN", 0, 32)}, (255).to_bytes(32)),
    ],
    ids=["P-256", "BLS12-381", "CLZ"],
)
def test_calls_follow_the_rules_of_osaka(chains: list[Chain], call: object, output: bytes) -> None:
    assert [chain.call("eth_call", call, "latest") for chain in chains] == [to_hex(output)] * len(chains)


def test_bundle_that_needs_osaka_commits_on_all_kinds_and_has_call_traces(chains: list[Chain]) -> None:
    with chains[0].connect() as client:
        item = client.send_bundle([Call(chain.kind, b"", apply(CLZ, 1), key=KEY) for chain in chains]).item
    for chain, digest in zip(chains, item.hashes, strict=True):
        receipt = chain.wait_for_receipt(digest)
        trace = chain.call("debug_traceTransaction", digest, {"tracer": "callTracer"})
        assert (receipt["status"], trace["type"], trace["gasUsed"]) == ("0x1", "CREATE", receipt["gasUsed"])


def test_bundle_commits_on_chains_with_different_base_fees(chains: list[Chain]) -> None:
    geth = chains[-1]
    while int(geth.call("eth_gasPrice"), 16) > MIN_BASE_FEE / 4:  # Each block lowers geth's base fee by an eighth.
        geth.transact()
    with geth.connect() as client:
        item = client.send_bundle([Call(chain.kind, RECIPIENT, key=KEY) for chain in reversed(chains)]).item
    assert [leg.max_fee_per_gas < MIN_BASE_FEE for leg in item.transactions] == [True, False, False]


@pytest.mark.parametrize("difference", DIFFERENCES, ids=lambda difference: difference.topic)
def test_listed_difference_is_real(chains: list[Chain], difference: Difference) -> None:
    assert difference.observe or difference.methods
    for pattern in difference.methods:
        method, *_ = fnmatch.filter(list_specified_methods(), pattern)
        assert tuple(chain.kind for chain in chains if not is_served(chain, method)) == difference.kinds
    if difference.observe:
        observed = tuple(run_on_each(chains, difference.observe))
        assert observed == difference.observed
        assert observed.count(observed[0]) < len(observed)


def list_specified_methods() -> list[str]:
    """Return the methods in the specification's tables, including those that it excepts."""
    rows = [line for line in (ROOT / "specs/node/eth-rpc.md").read_text().splitlines() if line.startswith("|")]
    return sorted(set(re.findall(r"`([a-z0-9]+_\w+)`", "".join(rows))))


def is_served(chain: Chain, method: str) -> bool:
    response = chain.ask(method, *["invalid"] * 9)  # With these parameters, no method has an effect.
    return bool(response.get("error", {}).get("code") != ErrorCode.METHOD_NOT_FOUND)


def test_method_of_one_kind_is_served_by_all_unless_it_is_listed(chains: list[Chain]) -> None:
    unexpected = {}
    for method in list_specified_methods():
        serving = [chain.kind for chain in chains if is_served(chain, method)]
        if serving and serving != [chain.kind for chain in chains if not lacks_method(chain.kind, method)]:
            unexpected[method] = serving
    assert unexpected == {}


@pytest.mark.parametrize("seed", SEEDS)
def test_random_requests_show_no_difference_outside_the_list(chains: list[Chain], seed: int) -> None:
    records = run_on_each(chains, lambda chain: RandomUser(chain, seed).run(chain.kind not in AUTHORIZATIONS.kinds))
    unexpected = []
    for chain, record in zip(chains[1:], records[1:], strict=True):
        excuses = [difference.excuse for difference in list_differences(chain.kind) if difference.excuse]
        for index, exchange in enumerate(record):
            if lacks_method(chain.kind, exchange.method):
                continue
            unexpected += [
                f"request {index}, {exchange.method}, {'.'.join(mismatch.path)}: "
                f"embedded has {mismatch.expected}, and {chain.kind} has {mismatch.actual}"
                for mismatch in find_mismatches(records[0][index], exchange)
                if not any(excuse(mismatch) for excuse in excuses)
            ]
    assert not unexpected, "\n".join(unexpected)
    for method in ("eth_call", "eth_estimateGas", "eth_sendRawTransaction", "debug_traceCall"):
        assert any("error" in exchange.response for exchange in records[0] if exchange.method == method)
    assert sum("result" in exchange.response for exchange in records[0]) > len(records[0]) / 2


def test_simulated_leg_runs_although_the_base_fee_has_risen_since_its_admission(
    chains: list[Chain], ready: Json
) -> None:
    for relayed, executor in zip(chains[1:], ready["executors"], strict=True):
        chain = replace(relayed, node_url=executor["rpc"])
        call = {"from": SENDER, "to": RECIPIENT, "gas": hex(100_000), "maxFeePerGas": "0x1"}
        call["nonce"] = hex(chain.read_nonce())
        bundles = [[{"call": call, "is_admitted": is_admitted}] for is_admitted in (True, False)]
        admitted, unchecked = chain.call("executor_simulateLegs", bundles)
        assert (admitted["code"], admitted["gasUsed"]) == ("", 21_000)
        assert "less than block base fee" in unchecked["error"]
