"""`sequencer devnet --fork` (A56). Most tests share four validators that fork two anvils through faulty proxies."""

import json
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from itertools import count, cycle
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import trio

from scripts.compare_with_anvil import BALANCE, CONTRACTS, STATE_TRACER, Generator, apply
from scripts.support.hostile_programs import TARGET, op
from sequencer.api.contracts import MULTICALL_ADDRESS, SUPERCHAIN_PREDEPLOYS
from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.api.state_dump import parse_accounts
from sequencer.node.extensions.execution_clients.process import ChildProcess
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, compute_alias
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.sdk.abi import encode_call
from sequencer.sdk.builder import Account
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing import Devnet, wait_until
from sequencer.testing.checker.checker import Checker
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.forks import ForkOptions, pin_forks
from sequencer.testing.devnet.l1.anvil import run_anvil
from sequencer.testing.devnet.ports import find_free_addresses
from sequencer.testing.rpc import CallError, call_batch
from tests.support.devnet import start_devnet
from tests.support.geth import needs_geth
from tests.support.terminal import Terminal
from tests.support.tools import TOOL_PATH, make_empty_cache, needs_engine, needs_foundry
from tests.support.upstream import (
    AMOUNT,
    DISCONNECT,
    MAX_SECONDS,
    SECRET,
    TRADER,
    Exchange,
    Json,
    Proxy,
    ask,
    deploy_exchange,
    run_proxy,
    transact,
    wait_for_receipt,
)

pytestmark = [needs_engine, needs_foundry, pytest.mark.release]
MAX_REQUEST_RATIO = 1.2
"""The most requests that a fork may make for each distinct one of anvil."""
STORE, READER, HASHES, POINTER, HOLDER = (f"0x{digit * 40}" for digit in "abcde")
MULTICALL = to_hex(MULTICALL_ADDRESS)
PREDEPLOY = to_hex(min(SUPERCHAIN_PREDEPLOYS))
ARGUMENT = apply(0x35, 0)
CODES = {
    # Returns slot 0, and replaces it with the argument.
    STORE: op("MSTORE", 0, op("SLOAD", 0)) + op("SSTORE", 0, ARGUMENT) + op("RETURN", 0, 32),
    READER: b"".join(op("POP", op("SLOAD", slot)) for slot in range(50)),
    HASHES: op("MSTORE", 0, apply(0x40, ARGUMENT)) + op("RETURN", 0, 32),
    # Copies the slot that slot 1 names to slot 2.
    POINTER: op("SSTORE", 2, op("SLOAD", op("SLOAD", 1))),
    PREDEPLOY: b"\0",
}
RANDOM_CODES = {f"0x{TARGET + n:040x}": Generator(n).make_contract(n % CONTRACTS) for n in range(60) if n not in (4, 5)}
UPSTREAM_KEYS = b"\1" * 32, b"\2" * 32
"""Those of accounts that only the upstreams know."""
PRUNED = {"error": {"code": -32000, "message": f"missing trie node for {SECRET}"}}


def word(number: int) -> str:
    return f"0x{number:064x}"


def read_slot(url: str, address: str, slot: int = 0, block: str = "latest") -> int:
    return int(ask(url, "eth_getStorageAt", address, hex(slot), block), 16)


def ask_all(url: str, method: str, parameters: list[Any]) -> list[Any]:
    return [each["result"] for each in call_batch(url, method, parameters, MAX_SECONDS)]


def summarize(receipt: Json) -> object:
    logs = [(log["address"], log["topics"], log["data"]) for log in receipt["logs"]]
    return receipt["status"], receipt["gasUsed"], logs


def run_command(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "sequencer", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=MAX_SECONDS, check=False)


class Chain(NamedTuple):
    """An upstream. On a test's own copy, `url` is the endpoint of its fork."""

    proxy: Proxy
    exchange: Exchange
    pin: int
    url: str = ""

    def count_bought(self) -> int:
        call = {"to": self.exchange.tokens[1], "data": to_hex(encode_call("balanceOf(address)", TRADER))}
        return int(ask(self.url, "eth_call", call), 16)

    def list_anvil_options(self) -> list[str]:
        fork = ["--fork-url", self.proxy.url, "--fork-block-number", str(self.pin)]
        return [*fork, "--no-storage-caching", "--hardfork", "osaka"]


@pytest.fixture(scope="module")
def upstreams() -> Iterator[list[Chain]]:
    with ExitStack() as stack:
        stack.enter_context(pytest.MonkeyPatch.context()).setenv("PATH", TOOL_PATH)
        chains = []
        for chain_id, codes in ((7001, CODES | RANDOM_CODES), (7002, CODES | {MULTICALL: b"\0"})):
            options = ["--chain-id", str(chain_id), "--number", str(3_000 * chain_id), "--timestamp", str(17 * 10**8)]
            url = stack.enter_context(run_anvil(options)).url
            ask_all(url, "anvil_setCode", [[each, to_hex(code)] for each, code in codes.items()])
            ask_all(url, "anvil_setBalance", [[each, hex(BALANCE)] for each in codes])
            ask_all(url, "anvil_setBalance", [[to_hex(get_address(key)), hex(10**24)] for key in UPSTREAM_KEYS])
            ask_all(url, "anvil_setStorageAt", [[each, word(0), word(7)] for each in codes])
            ask_all(url, "anvil_setStorageAt", [[POINTER, word(slot), word(slot)] for slot in range(100, 104)])
            exchange = deploy_exchange(url)
            for owner in (HOLDER, MULTICALL, compute_alias(7001, MULTICALL_ADDRESS)):
                transact(url, exchange.tokens[0], encode_call("transfer(address,uint256)", owner, 10 * AMOUNT))
            chains.append(Chain(stack.enter_context(run_proxy(url)), exchange, int(ask(url, "eth_blockNumber"), 16)))
        yield chains


@pytest.fixture(scope="module")
def network(upstreams: list[Chain]) -> Iterator[Devnet]:
    options = [f"--fork=evm-{name}={each.proxy.url}" for name, each in zip("ab", upstreams, strict=True)]
    with Devnet(rollups="evm-a:evm,evm-b:evm", profile="development", options=options) as net:
        yield net
        files = [path for path in net.directory.rglob("*") if path.suffix in (".log", ".json", ".jsonl", ".bin")]
        assert [path for path in files if SECRET.encode() in path.read_bytes()] == []


@pytest.fixture(autouse=True)
def heal_providers(upstreams: list[Chain]) -> None:
    for each in upstreams:
        each.proxy.intercept = lambda call: None
        each.proxy.calls.clear()


@pytest.fixture
def a(network: Devnet, upstreams: list[Chain]) -> Chain:
    ask(url := f"{network.get_url('val0')}/evm/evm-a", "anvil_reset")
    ask(url, "evm_setAutomine", True)
    return upstreams[0]._replace(url=url)


@pytest.fixture
def b(a: Chain, upstreams: list[Chain]) -> Chain:
    return upstreams[1]._replace(url=a.url.replace("evm-a", "evm-b"))


def test_cold_swap_equals_that_of_anvil_and_a_warm_one_makes_no_request(a: Chain) -> None:
    receipt = a.exchange.swap(a.url)
    calls = list(a.proxy.calls)
    assert (receipt["status"], len(receipt["logs"])) == ("0x1", 4)
    assert a.exchange.swap(a.url)["status"] == "0x1"
    assert a.proxy.calls == calls == list(dict.fromkeys(calls))
    with run_anvil(a.list_anvil_options()) as anvil:
        a.proxy.calls.clear()
        assert summarize(a.exchange.swap(anvil.url)) == summarize(receipt)
    assert len(calls) <= MAX_REQUEST_RATIO * len(set(a.proxy.calls))


def test_cold_slots_are_requested_once_for_an_estimate_and_four_validators(a: Chain) -> None:
    gas = int(ask(a.url, "eth_estimateGas", {"from": TRADER, "to": READER}), 16)
    assert transact(a.url, READER, b"", gas=gas)["status"] == "0x1"
    assert sum(READER in parameters for _, parameters in a.proxy.calls) == 53


def test_swaps_on_both_forks_are_atomic_while_every_third_request_fails(a: Chain, b: Chain) -> None:
    faults: list[Json | int] = [429, {"result": None}, PRUNED, DISCONNECT, {"result": "0xzz"}]
    answers = cycle([each for fault in faults for each in (fault, None, None)])
    a.proxy.intercept = b.proxy.intercept = lambda call: next(answers)

    def list_calls(exchange: Exchange, minimum: int) -> list[tuple[str, bytes]]:
        approval = encode_call("approve(address,uint256)", exchange.router, AMOUNT)
        return [(exchange.tokens[0], approval), (exchange.router, exchange.encode_swap(minimum))]

    for minimum, is_committed in ((AMOUNT, False), (1, True)):
        before = {each.url: each.count_bought() for each in (a, b)}
        remote = [encode_call("call(uint256,address,bytes)", 7002, *each) for each in list_calls(b.exchange, minimum)]
        calls = [*list_calls(a.exchange, 1), *((CALLS_ADDRESS, each) for each in remote)]
        receipt = transact(a.url, MULTICALL, encode_call("aggregate((address,bytes)[])", calls))
        assert receipt["status"] == hex(is_committed)
        assert [each.count_bought() > before[each.url] for each in (a, b)] == [is_committed] * 2
    assert len(a.proxy.calls + b.proxy.calls) >= 3 * len(faults)


def test_cleared_slot_is_zero_but_not_in_an_earlier_block_or_after_a_revert(a: Chain) -> None:
    snapshot = ask(a.url, "evm_snapshot")
    assert ask(a.url, "eth_call", {"to": STORE}, "latest", {STORE: {"state": {}}}) == word(0)
    transact(a.url, STORE, b"")
    assert [read_slot(a.url, STORE, 0, block) for block in ("latest", hex(a.pin), hex(a.pin - 1))] == [0, 7, 7]
    assert parse_accounts(ask(a.url, "anvil_dumpState").encode())[bytes.fromhex(STORE[2:])].code == CODES[STORE]
    assert ask(a.url, "evm_revert", snapshot)
    assert read_slot(a.url, STORE) == 7


def test_history_joins_the_upstream_at_the_pin(network: Devnet, a: Chain) -> None:
    later = transact(upstream := a.proxy.target, HOLDER, b"")
    old, pinned = (ask(upstream, "eth_getBlockByNumber", hex(a.pin - age), False) for age in (2, 0))
    assert ask(a.url, "eth_getBlockByNumber", "latest", False) == pinned
    assert network.call("val0", "seq_status")["rollups"][0]["pin"]["hash"] == pinned["hash"]
    for block in (old, pinned):
        assert (
            ask(a.url, "eth_call", {"to": HASHES, "data": word(int(block["number"], 16))}, "pending") == block["hash"]
        )
        assert ask(a.url, "eth_getBlockByHash", block["hash"], False) == block
        assert ask(a.url, "eth_getTransactionReceipt", block["transactions"][0])["blockHash"] == block["hash"]
    assert ask(a.url, "eth_getTransactionReceipt", later["transactionHash"]) is None
    assert ask(a.url, "eth_getBlockByHash", later["blockHash"], False) is None
    query = {"fromBlock": hex(a.pin - 1), "address": a.exchange.tokens[0]}
    watched = ask(a.url, "eth_newFilter", query)
    swap = a.exchange.swap(a.url)
    assert [int(log["blockNumber"], 16) - a.pin for log in ask(a.url, "eth_getLogs", query)] == [-1, 0, 1]
    assert ask(a.url, "eth_getFilterChanges", watched) == swap["logs"][:1]
    trace = ask(a.url, "debug_traceTransaction", swap["transactionHash"], {"tracer": "callTracer"})
    assert (trace["gasUsed"], len(trace["calls"])) == (swap["gasUsed"], 3)
    assert ask(a.url, "eth_feeHistory", "0x3", "latest", [])["oldestBlock"] == hex(a.pin - 1)
    failing = {"from": TRADER, "to": a.exchange.router, "data": to_hex(a.exchange.encode_swap(AMOUNT))}
    with pytest.raises(CallError, match=b"INSUFFICIENT_OUTPUT_AMOUNT".hex()):
        ask(a.url, "eth_call", failing, hex(a.pin - 1))


@pytest.mark.parametrize(
    ("method", "fault"), [("eth_getBalance", "0x"), ("eth_getCode", "none"), ("eth_getBlockReceipts", None)]
)
def test_null_or_malformed_history_is_requested_again(a: Chain, method: str, fault: str | None) -> None:
    parameters = [hex(a.pin)] if "Block" in method else [STORE, hex(a.pin - 1)]
    answers = iter([{"result": fault}])
    a.proxy.intercept = lambda call: next(answers, None) if call["method"] == method else None
    assert ask(a.url, method, *parameters) == ask(a.proxy.target, method, *parameters)
    assert ask(a.url, "eth_getTransactionByBlockNumberAndIndex", hex(a.pin), "0x9") is None


def test_history_is_refused_once_the_provider_has_another_block_at_the_pin(a: Chain) -> None:
    other = ask(a.proxy.target, "eth_getBlockByNumber", hex(a.pin), False) | {"hash": word(1)}
    a.proxy.intercept = lambda call: {"result": other} if call["method"] == "eth_getBlockByNumber" else None
    with pytest.raises(CallError, match="no longer in the provider's chain"):
        read_slot(a.url, STORE, 777, hex(a.pin - 1))
    with pytest.raises(CallError, match="no longer in the provider's chain"):
        ask(a.url, "eth_getLogs", {"fromBlock": hex(a.pin), "topics": [word(777)]})


def test_history_query_that_the_provider_refuses_keeps_its_code_and_does_not_blame_the_url(a: Chain) -> None:
    refusal = {"error": {"code": -32005, "message": "query returned more than 10000 results"}}
    a.proxy.intercept = lambda call: refusal if call["method"] == "eth_getLogs" else None
    with pytest.raises(CallError, match=r'"code": -32005.*10000 results.*; change the query'):
        ask(a.url, "eth_getLogs", {"fromBlock": "earliest", "topics": [word(778)]})


def test_genesis_replaces_the_code_of_predeploys_but_keeps_multicall_storage_and_nonces(b: Chain) -> None:
    assert [ask(b.url, "eth_getCode", each) == "0x00" for each in (MULTICALL, PREDEPLOY)] == [True, False]
    assert [read_slot(b.url, each) for each in (MULTICALL, PREDEPLOY)] == [7, 7]
    assert transact(b.url, None, b"")["contractAddress"] not in b.exchange.tokens


@pytest.mark.guide("migration", "Fork live chains")
def test_commands_of_the_guide_spend_a_holders_tokens_from_the_other_chain(
    upstreams: list[Chain], terminal: Terminal
) -> None:
    a, b = upstreams
    make_empty_cache(Path("cache"))
    terminal.enter("export XDG_CACHE_HOME=$PWD/cache")
    terminal.enter(f"OP_URL='{a.proxy.url}' BASE_URL='{b.proxy.url}' TOKEN={b.exchange.tokens[0]} HOLDER={HOLDER}")
    terminal.start_pruned_devnet("--validators 1", {"30000000": b.pin})
    assert terminal.follow().has_printed("1000")


async def test_encrypted_bundle_of_an_upstream_account_reads_cold_values(network: Devnet, a: Chain, b: Chain) -> None:
    ask(b.url, "anvil_setStorageAt", POINTER, word(1), word(100))
    async with EvmClient(network.get_url("val0")) as evm:
        payer = Account((await evm.client.get_dev_accounts())[0].seed)
        to = bytes.fromhex(POINTER[2:])
        calls = [Call(each, to, key=UPSTREAM_KEYS[1], gas=100_000) for each in ("evm-a", "evm-b")]
        await evm.send_bundle(calls, encrypt=True, payer=payer)
    assert [read_slot(each.url, POINTER, 2) for each in (a, b)] == [7, 100]


def test_500_random_transactions_have_the_results_of_anvil(a: Chain) -> None:
    key = UPSTREAM_KEYS[0]
    transactions = []
    for nonce in range(500):
        random = (generator := Generator(1_000 + nonce)).random
        call = bytes.fromhex(random.choice(list(RANDOM_CODES))[2:]), random.randbytes(68)
        to, data = call if random.random() < 0.7 else (b"", generator.make_contract(0))
        gas = Transaction(gas=0, to=to, data=data).min_gas + random.choice((50_000, 600_000, 600_000))
        fields: Json = {"chain_id": 7001, "max_fee_per_gas": 10**9, "max_priority_fee_per_gas": 10**9, "nonce": nonce}
        transactions.append(sign_transaction(Transaction(to=to, data=data, gas=gas, value=nonce % 2, **fields), key))
    hashes = [[to_hex(each.hash)] for each in transactions]
    with run_anvil(a.list_anvil_options()) as anvil:
        urls = (a.url, anvil.url)
        slots = dict[str, set[str]]()
        for url in urls:
            ask(url, "evm_setAutomine", False)
            ask(url, "anvil_setCoinbase", HOLDER)
            for start in range(0, len(transactions), 25):
                ask(url, "anvil_setNextBlockBaseFeePerGas", "0x9")
                ask_all(url, "eth_sendRawTransaction", [[to_hex(each.raw)] for each in transactions[start:][:25]])
                ask(url, "evm_mine")
        ours, theirs = (ask_all(url, "eth_getTransactionReceipt", hashes) for url in urls)
        assert list(map(summarize, ours)) == list(map(summarize, theirs))
        assert 100 < sum(each["status"] == "0x1" for each in ours) < 450
        assert sum(len(each["logs"]) for each in ours) > 100
        for number in {each["blockNumber"] for each in ours}:
            for trace in ask(a.url, "debug_traceBlockByNumber", number, STATE_TRACER):
                for address, account in (*trace["result"]["pre"].items(), *trace["result"]["post"].items()):
                    slots.setdefault(address, set()).update(account.get("storage", ()))
        slots |= {address: set(map(word, range(4))) for address in RANDOM_CODES}
        queries = {name: [[each, "latest"] for each in slots] for name in ("Balance", "TransactionCount", "Code")}
        queries["StorageAt"] = [[address, slot, "latest"] for address, each in slots.items() for slot in each]
        for name, parameters in queries.items():
            assert ask_all(a.url, f"eth_get{name}", parameters) == ask_all(anvil.url, f"eth_get{name}", parameters)


def test_fault_is_an_error_for_the_client_and_nothing_is_ordered_or_cached(a: Chain) -> None:
    ask(a.url, "anvil_setStorageAt", POINTER, word(1), word(100))
    nonce = ask(a.url, "eth_getTransactionCount", TRADER)
    a.proxy.intercept = lambda call: {"result": None}
    with pytest.raises(CallError, match=r"fork of evm-a: the provider: .*; check the provider"):
        transact(a.url, POINTER, b"")
    assert ask(a.url, "eth_getTransactionCount", TRADER, "pending") == nonce
    a.proxy.intercept = lambda call: None
    assert read_slot(a.url, POINTER, 100) == 100


def prepare_miss(chain: Chain, slot: int) -> str:
    """Return a waiting transaction that will read a slot which its prefetch has not loaded."""
    ask(chain.url, "evm_setAutomine", False)
    # A restarted node replays the earlier tests, so it could find the receipt of an equal transaction there.
    digest = ask(chain.url, "eth_sendTransaction", {"from": TRADER, "to": POINTER, "gas": hex(100_000 + slot)})
    ask(chain.url, "anvil_setStorageAt", POINTER, word(1), word(slot))
    return str(digest)


def read_agreed_copy(network: Devnet, digest: str) -> int:
    """Return the value that such a transaction has read, once all validators have the same block for it."""
    urls = [f"{network.get_url(name)}/evm/evm-a" for name in network.validators]
    results = {(wait_for_receipt(url, digest)["blockHash"], read_slot(url, POINTER, 2)) for url in urls}
    assert len(results) == 1, results
    return results.pop()[1]


def test_A56_validators_agree_although_each_gets_another_value(network: Devnet, a: Chain) -> None:
    digest = prepare_miss(a, 101)
    values = count(5)
    barrier = threading.Barrier(4, timeout=MAX_SECONDS)

    def lie(call: Json) -> Json | None:
        if call["method"] != "eth_getStorageAt":
            return None
        barrier.wait()
        return {"result": word(next(values))}

    a.proxy.intercept = lie
    ask(a.url, "evm_mine")
    assert read_agreed_copy(network, digest) in range(5, 9)


@pytest.mark.parametrize("is_killed", [False, True])
def test_A56_ordered_transaction_outlasts_an_outage(network: Devnet, a: Chain, is_killed: bool) -> None:
    def get_status() -> Any:
        return network.call("val0", "seq_status", MAX_SECONDS)

    bought = a.count_bought()
    slot = 103 if is_killed else 102
    digest = prepare_miss(a, slot)
    a.proxy.intercept = lambda call: 503
    with suppress(CallError):
        call_batch(a.url, "evm_mine", [[]], 2)
    wait_until(lambda: "upstream_unavailable" in get_status()["problems"], MAX_SECONDS, "the problem")
    stuck = get_status()
    assert re.search(f"s/{POINTER[2:]}/{slot:064x}.*HTTP 503", stuck["problems"]["upstream_unavailable"])
    wait_until(lambda: int(get_status()["view"]) > int(stuck["view"]) + 2, MAX_SECONDS, "further views")
    assert (a.count_bought(), get_status()["height"]) == (bought, stuck["height"])
    for name in network.validators if is_killed else ():
        network.kill(name)
    a.proxy.intercept = lambda call: None
    network.heal()
    assert read_agreed_copy(network, digest) == slot


def test_killed_devnet_resumes_without_its_provider_but_not_without_its_cache(
    tmp_path: Path, upstreams: list[Chain]
) -> None:
    proxy, exchange, _, _ = upstreams[1]
    home = f"--home={tmp_path / 'home'}"
    with (
        run_proxy(proxy.target) as old,
        start_devnet(tmp_path, home, "--validators=1", "--rollups=a:evm", f"--fork=a={old.url}") as devnet,
    ):
        head = exchange.swap(devnet.ready["rollups"][0]["eth_rpc"])["blockHash"]
    assert not devnet.wait_for_orphans()
    proxy.intercept = lambda call: 503
    with start_devnet(tmp_path, home, f"--fork=a={proxy.url}") as devnet:
        url = devnet.ready["rollups"][0]["eth_rpc"]
        assert ask(url, "eth_getBlockByNumber", "latest")["hash"] == head
        assert (exchange.swap(url)["status"], proxy.calls) == ("0x1", [])
        proxy.intercept = lambda call: None
        assert read_slot(url, STORE) == 7
        devnet.stop(signal.SIGINT)
    (tmp_path / "home/forks").rename(tmp_path / "moved")
    assert "is missing; restore it" in run_command("devnet", home).stderr


async def test_node_state_syncs_a_fork_after_a_mixed_bundle_and_epoch_changes(upstreams: list[Chain]) -> None:
    options = [f"--fork=a={upstreams[1].proxy.url}", "--epoch-seconds=2", "--param=snapshot_interval_heights=10"]
    options += ["--retain=5", "--set=storage.retain_empty_heights=0"]
    with Devnet(1, "a:evm,x:evm:executors=1", full_nodes=1, profile="development", options=options) as devnet:
        devnet.kill("full0")
        missed = devnet.get_height("val0") + 10
        url, synced = (f"{devnet.get_url(name)}/evm/a" for name in ("val0", "full0"))
        async with EvmClient(devnet.get_url("val0")) as evm:
            store = bytes.fromhex(STORE[2:])
            await evm.send_bundle([Call("a", store, key=UPSTREAM_KEYS[1]), Call("x", store, key=derive_key(1))])

        def has_pruned() -> bool:
            ask(url, "evm_mine")
            status = devnet.call("val0", "seq_status", MAX_SECONDS)
            return int(status["oldest_height"]) > missed and int(status["epoch"]) > 1

        wait_until(has_pruned, MAX_SECONDS, "pruning")
        devnet.restart("full0")
        devnet.wait_for_height(["full0"], devnet.get_height("val0"), MAX_SECONDS)
        assert "snapshot_installed" in (devnet.get_home("full0") / "events.jsonl").read_text()
        assert [read_slot(synced, each) for each in (STORE, READER)] == [0, 7]
        assert upstreams[1].exchange.swap(synced)["status"] == "0x1"


@needs_geth
def test_fork_of_geth_reuses_the_cache_of_its_block(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_up() -> bool:
        with suppress(CallError):
            return bool(ask(url, "eth_accounts"))
        return False

    make_empty_cache(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    url = f"http://127.0.0.1:{(port := find_free_addresses(1)[0].port)}"
    with ExitStack() as stack:
        command = ["geth", "--dev", "--http", f"--http.port={port}", "--ipcdisable", "--verbosity=0"]
        stack.callback(ChildProcess(command, 10).stop)
        wait_until(is_up, MAX_SECONDS, "geth")
        code = op("SSTORE", 0, 7) + op("MSTORE", 0, int.from_bytes(CODES[STORE].ljust(32, b"\0"))) + op("RETURN", 0, 32)
        ask(url, "eth_sendTransaction", {"from": ask(url, "eth_accounts")[0], "data": to_hex(code)})
        wait_until(lambda: ask(url, "eth_blockNumber") != "0x0", MAX_SECONDS, "a block")
        store = ask(url, "eth_getBlockReceipts", "0x1")[0]["contractAddress"]
        proxy = stack.enter_context(run_proxy(url))
        options = "--validators=1", "--rollups=a:evm", f"--fork=a={proxy.url}", "--fork-block=a=1"
        for is_cold in (True, False):
            with start_devnet(tmp_path, *options) as devnet:
                proxy.calls.clear()
                fork = devnet.ready["rollups"][0]["eth_rpc"]
                assert read_slot(fork, store) == 7
                transact(fork, store, (9).to_bytes(32))
                assert (read_slot(fork, store), read_slot(url, store), bool(proxy.calls)) == (9, 7, is_cold)
                devnet.stop(signal.SIGINT)


def test_chain_without_a_block_is_pinned_at_the_time_of_the_other() -> None:
    with run_anvil(["--timestamp", "1000"]) as slow, run_anvil(["--timestamp", "1000"]) as fast:
        for timestamp in range(1_002, 1_060, 2):
            ask(fast.url, "evm_mine", timestamp)
        ask(slow.url, "evm_mine", 1_023)
        forks = trio.run(pin_forks, ForkOptions({"slow": slow.url, "fast": fast.url}, {"slow": 1}), ())
    assert [(each.pin.number, each.pin.timestamp) for each in forks.values()] == [(1, 1_023), (11, 1_022)]


@pytest.mark.parametrize(
    ("fault", "remedy"), [(404, "the URL of --fork"), (PRUNED, "archive node"), (429, "rate limit")]
)
def test_unusable_provider_gives_one_line_with_a_remedy(upstreams: list[Chain], fault: Json | int, remedy: str) -> None:
    proxy = upstreams[1].proxy
    proxy.intercept = lambda call: fault if fault != PRUNED or call["method"] == "eth_getCode" else None
    result = run_command("devnet", "--port=0", f"--fork=evm-a={proxy.url}")
    (line,) = result.stderr.splitlines()
    assert result.returncode != 0
    assert remedy in line.rpartition("; ")[2]
    assert not re.search(f"{SECRET}|127.0.0.1", line)


def test_block_that_the_provider_lacks_is_reported_as_pruned(upstreams: list[Chain]) -> None:
    with pytest.raises(DevnetError, match="does not have block 5; pass an archive node"):
        trio.run(pin_forks, ForkOptions({"a": upstreams[1].proxy.url}, {"a": 5}), ())


def test_refused_connection_does_not_name_the_host() -> None:
    with pytest.raises(DevnetError, match="check the provider") as caught:
        trio.run(pin_forks, ForkOptions({"a": f"http://{find_free_addresses(1)[0]}"}, {}), ())
    assert "127.0.0.1" not in str(caught.value)


@pytest.mark.parametrize("quoted", ["LOCALHOST", "top+secret"])
def test_error_omits_the_host_or_decoded_key_that_the_provider_quotes(upstreams: list[Chain], quoted: str) -> None:
    proxy = upstreams[1].proxy
    proxy.intercept = lambda call: {"error": {"code": 3, "message": f"{quoted} is disabled"}}  # This has no retries.
    with pytest.raises(DevnetError, match="is disabled") as caught:
        trio.run(pin_forks, ForkOptions({"a": f"http://localhost:{proxy.server_port}/?key=top%2Bsecret"}, {}), ())
    assert quoted not in str(caught.value)


def test_banner_shows_the_pin_and_warns_about_the_chain_id(network: Devnet, a: Chain) -> None:
    log = network.directory / "output.txt"
    wait_until(lambda: "Press Ctrl-C" in log.read_text(), MAX_SECONDS, "the banner")
    assert f"fork of chain 7001 at block {a.pin}" in log.read_text()
    assert "evm-a is also valid on the real chain 7001" in log.read_text()


def test_checker_passes_without_reading_the_upstreams_blocks(network: Devnet, a: Chain) -> None:
    with Checker(network) as checker:
        wait_until(lambda: checker.samples > 0, MAX_SECONDS, "a sample")
    assert "eth_getBlockByNumber" not in dict(a.proxy.calls)


def test_example_takes_the_arbitrage() -> None:
    result = run_command("example", "fork", "--json")
    assert result.returncode == 0, result.stderr
    assert int(json.loads(result.stdout)["profit"]) > 0
