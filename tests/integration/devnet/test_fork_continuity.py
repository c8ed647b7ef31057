"""A fork continues its upstream (A56). The upstream itself and anvil's fork of it give the expected answers."""

import json
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from scripts.support.hostile_programs import op
from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_accounts
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.forks import ForkOptions, pin_forks
from sequencer.testing.devnet.l1.anvil import run_anvil
from sequencer.testing.rpc import CallError
from tests.support.devnet import start_devnet
from tests.support.tools import TOOL_PATH, needs_engine, needs_foundry
from tests.support.upstream import TRADER, Json, Proxy, ask, run_proxy, wait_for_receipt

pytestmark = [needs_engine, needs_foundry, pytest.mark.release]

PIN = 3
REPORTER, DUMPED, EDITED, ALLOCATED, EMPTIED = (f"0x{digit * 40}" for digit in "abcde")
DELEGATED = to_hex(list(derive_accounts())[5])
DELEGATION = "0xef0100" + REPORTER[2:]
BLOCK_VALUES = [b"\x43", b"\x45", b"\x48", b"\x60\x01\x43\x03\x40", b"\x41", b"\x42", b"\x44"]
"""NUMBER, GASLIMIT, BASEFEE and the parent's BLOCKHASH, followed by COINBASE, TIMESTAMP and PREVRANDAO."""
REPORT = b"".join(op("MSTORE", 32 * index, value) for index, value in enumerate(BLOCK_VALUES))
CODE = to_hex(REPORT + op("LOG0", 0, 32 * 4) + op("RETURN", 0, 32 * len(BLOCK_VALUES)))
"""Returns all these values, and logs the four that do not depend on who mines the block."""
CALL = {"from": TRADER, "to": REPORTER, "gas": hex(100_000), "gasPrice": hex(2 * 10**6)}


def send(url: str) -> Json:
    return wait_for_receipt(url, ask(url, "eth_sendTransaction", CALL))


@pytest.fixture(scope="module")
def provider() -> Iterator[Proxy]:
    """An upstream with low fees, a transaction in each block, and one block after the pin."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", TOOL_PATH)
        with run_anvil(["--base-fee", "1000000", "--gas-limit", "150000000"]) as anvil, run_proxy(anvil.url) as proxy:
            ask(anvil.url, "anvil_setCoinbase", "0x" + "f" * 40)
            for address in (REPORTER, DUMPED, EDITED, ALLOCATED, EMPTIED, DELEGATED):
                ask(anvil.url, "anvil_setCode", address, DELEGATION if address == DELEGATED else CODE)
                ask(anvil.url, "anvil_setBalance", address, hex(50))
                ask(anvil.url, "anvil_setNonce", address, hex(0 if address == EMPTIED else 4))
                for slot in ("0x0", "0x1"):
                    ask(anvil.url, "anvil_setStorageAt", address, slot, f"0x{7:064x}")
            for _ in range(PIN + 1):
                send(anvil.url)
            yield proxy


def list_options(provider: Proxy) -> list[str]:
    return [f"--fork=a={provider.url}", f"--fork-block=a={PIN}"]


@pytest.fixture(scope="module")
def network(provider: Proxy) -> Iterator[Devnet]:
    with Devnet(1, "a:evm", profile="development", options=list_options(provider)) as devnet:
        yield devnet


@pytest.fixture
def fork(network: Devnet, provider: Proxy) -> str:
    provider.intercept = lambda call: None
    url = str(network.ready["rollups"][0]["eth_rpc"])
    ask(url, "anvil_reset")
    return url


def check_head_is_pin(fork: str, upstream: str) -> None:
    pinned = ask(upstream, "eth_getBlockByNumber", hex(PIN), True)
    assert ask(fork, "eth_blockNumber") == hex(PIN)
    assert ask(fork, "anvil_metadata")["latestBlockHash"] == pinned["hash"]
    assert ask(fork, "eth_getBlockByHash", pinned["hash"], True) == pinned
    assert ask(fork, "eth_getBlockByNumber", hex(PIN + 1), False) is None
    assert ask(fork, "eth_getBlockByNumber", "pending", False)["parentHash"] == pinned["hash"]
    assert ask(fork, "eth_simulateV1", {"blockStateCalls": [{}]})[0]["parentHash"] == pinned["hash"]
    assert ask(fork, "ots_getBlockTransactions", PIN, 0, 1)["fullblock"]["hash"] == pinned["hash"]
    logs = ask(upstream, "eth_getLogs", {"blockHash": pinned["hash"]})
    assert ask(fork, "eth_getLogs", {}) == ask(fork, "eth_getLogs", {"blockHash": pinned["hash"]}) == logs
    for tag in ("latest", "safe", "finalized", hex(PIN)):
        assert ask(fork, "eth_getBlockByNumber", tag, True) == pinned
        for method in ("eth_getBlockReceipts", "eth_getBlockTransactionCountByNumber", "trace_block"):
            assert ask(fork, method, tag) == ask(upstream, method, hex(PIN))
    for block in ("latest", hex(PIN), {"blockHash": pinned["hash"]}):
        assert ask(fork, "eth_call", CALL, block) == ask(upstream, "eth_call", CALL, hex(PIN))


def test_pin_is_the_head_at_first_after_a_revert_and_after_a_reset(fork: str, provider: Proxy) -> None:
    check_head_is_pin(fork, provider.target)
    same_pin = {"forking": {"jsonRpcUrl": provider.url, "blockNumber": PIN}}
    controls = [("evm_revert", ask(fork, "evm_snapshot")), ("anvil_reset", same_pin), ("hardhat_reset", same_pin)]
    blocks = ask(fork, "eth_newBlockFilter")
    logs = ask(fork, "eth_newFilter", {})
    for method, argument in controls:
        receipt = send(fork)
        assert ask(fork, "eth_getFilterChanges", blocks) == [receipt["blockHash"]]
        assert ask(fork, "eth_getFilterChanges", logs) == receipt["logs"]
        ask(fork, method, argument)
        assert ask(fork, "eth_getFilterChanges", logs) == [receipt["logs"][0] | {"removed": True}]
        assert ask(fork, "eth_getTransactionReceipt", receipt["transactionHash"]) is None
        check_head_is_pin(fork, provider.target)


def test_reset_that_names_another_pin_is_refused(fork: str, provider: Proxy) -> None:
    for forking, problem in (
        ({"blockNumber": 0}, "must be the pinned block 3"),
        ({"jsonRpcUrl": provider.url}, "--fork-block a=4"),
        ({"jsonRpcUrl": "http://localhost:1", "blockNumber": PIN}, "must be the URL of --fork"),
    ):
        with pytest.raises(CallError, match=problem):
            ask(fork, "anvil_reset", {"forking": forking})


def test_blocks_fees_logs_and_traces_continue_across_the_pin(fork: str, provider: Proxy) -> None:
    span = {"fromBlock": "0x1", "toBlock": hex(PIN + 1)}

    def observe(url: str) -> dict[str, Any]:
        receipt = send(url)
        block = ask(url, "eth_getBlockByHash", receipt["blockHash"], False)
        return {
            "block": [block[field] for field in ("number", "parentHash", "baseFeePerGas", "gasLimit", "gasUsed")],
            "logs": [(log["blockNumber"], log["data"]) for log in ask(url, "eth_getLogs", span)],
        }

    with run_anvil(["--fork-url", provider.target, "--fork-block-number", str(PIN), "--no-storage-caching"]) as anvil:
        expected = observe(anvil.url)
    assert observe(fork) == expected
    # anvil's fork omits the pin's own traces.
    traces = ask(fork, "trace_filter", span | {"toAddress": [REPORTER], "after": 1})
    assert [trace["blockNumber"] for trace in traces] == [PIN - 1, PIN, PIN + 1]
    assert traces[1:2] == ask(provider.target, "trace_block", hex(PIN))
    # The upstream's own next block has the same transaction, and therefore the same fees.
    for newest in (PIN, PIN + 1):
        history = ask(fork, "eth_feeHistory", "0x3", hex(newest), [50])
        original = ask(provider.target, "eth_feeHistory", "0x3", hex(newest), [50])
        for field in ("oldestBlock", "gasUsedRatio", "reward"):
            assert history[field] == original[field]
        assert history["baseFeePerGas"][:3] == original["baseFeePerGas"][:3]
    assert history["baseFeePerGas"][3] == ask(fork, "eth_baseFee")


def test_provider_with_few_methods_still_allows_traced_calls_and_fee_history(fork: str, provider: Proxy) -> None:
    refusal = {"error": {"code": -32601, "message": "method not found"}}
    provider.intercept = lambda call: refusal if call["method"].startswith(("debug", "trace", "eth_fee")) else None
    send(fork)
    output = ask(provider.target, "eth_call", CALL, hex(PIN))
    assert ask(fork, "debug_traceCall", CALL, hex(PIN), {"tracer": "callTracer"})["output"] == output
    assert ask(fork, "trace_call", CALL, ["trace"], hex(PIN))["output"] == output
    assert ask(fork, "eth_feeHistory", "0x4", "latest", [10])["oldestBlock"] == hex(PIN + 1)


def describe_account(url: str, address: str) -> tuple[object, ...]:
    """Return the nonce, the balance, the first two slots and the code."""
    numbers = [ask(url, method, address, "latest") for method in ("eth_getTransactionCount", "eth_getBalance")]
    numbers += [ask(url, "eth_getStorageAt", address, slot, "latest") for slot in ("0x0", "0x1")]
    return *(int(number, 16) for number in numbers), ask(url, "eth_getCode", address, "latest")


def test_options_merge_as_the_controls_do_also_after_a_restart(fork: str, provider: Proxy, tmp_path: Path) -> None:
    ask(fork, "anvil_setStorageAt", DUMPED, "0x0", f"0x{0:064x}")
    ask(fork, "anvil_setBalance", DELEGATED, hex(3 * 10**18))
    (tmp_path / "dump").write_text(ask(fork, "anvil_dumpState"))
    edits = json.dumps({EDITED: {"storage": {"0x1": "0x9"}}, EMPTIED: {"balance": "0x0", "code": "0x"}})
    (tmp_path / "edits").write_text(edits)
    ask(fork, "anvil_loadState", edits)
    ask(fork, "anvil_addBalance", ALLOCATED, "0x5")
    expected = {
        DUMPED: (4, 50, 0, 7, CODE),
        EDITED: (4, 50, 7, 9, CODE),
        EMPTIED: (0, 0, 7, 7, "0x"),
        ALLOCATED: (4, 55, 7, 7, CODE),
        DELEGATED: (4, 3 * 10**18, 7, 7, DELEGATION),
    }
    assert {address: describe_account(fork, address) for address in expected} == expected
    options = [f"--home={tmp_path / 'home'}", "--validators=1", "--rollups=a:evm", *list_options(provider)]
    options += [f"--genesis-state=a={tmp_path / name}" for name in ("dump", "edits")]
    options += [f"--alloc={ALLOCATED},a/wei=5", "--base-fee=77"]
    for _ in range(2):
        with start_devnet(tmp_path, *options) as devnet:
            url = devnet.ready["rollups"][0]["eth_rpc"]
            check_head_is_pin(url, provider.target)
            assert {address: describe_account(url, address) for address in expected} == expected
            assert ask(url, "eth_getBlockByHash", send(url)["blockHash"], False)["baseFeePerGas"] == hex(77)
            ask(url, "anvil_reset")
            devnet.stop(signal.SIGINT)


def test_arbitrum_header_and_delegated_account_cause_warnings(provider: Proxy) -> None:
    header = ask(provider.target, "eth_getBlockByNumber", "latest", False) | {"l1BlockNumber": "0x1"}
    with run_proxy(provider.target) as proxy:
        options = ForkOptions({"a": proxy.url}, {})
        assert not trio.run(pin_forks, options, ())["a"].warnings
        proxy.intercept = lambda call: {"result": header} if call["method"] == "eth_getBlockByNumber" else None
        arbitrum, delegation = trio.run(pin_forks, options, derive_accounts())["a"].warnings
    assert "block.number" in arbitrum
    assert "EIP-7702" in delegation
