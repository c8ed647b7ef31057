"""Send the same random controls, transactions and queries to a devnet and to anvil, and compare the answers.

SEQUENCER_TEST_SEQUENCES sets the number of sequences and makes them differ between runs. specs/node/eth-rpc.md lists
the differences that this test allows.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any, TypeAlias

import pytest
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from scripts.support.hostile_programs import op
from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_accounts
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.l1.anvil import run_anvil
from sequencer.testing.rpc import call_batch
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS as SECONDS
from tests.support.remote_reads import ORACLE, READER, make_read, parse_reading
from tests.support.tools import TOOL_PATH, needs_foundry
from tests.support.upstream import ask, transact

SEQUENCES = int(os.environ.get("SEQUENCER_TEST_SEQUENCES", "0"))
pytestmark = [pytest.mark.release, needs_foundry, pytest.mark.timeout(300 + 30 * SEQUENCES)]

START_TIME = 4_000_000_000
GAS = 300_000
REFUSED = "refused"
"""Stands for any error without revert data, because the wording differs."""

COUNTER, FORWARDER, REVERTER, EMPTY, OUTSIDER, COINBASE = (f"0x{byte:02x}" + "00" * 19 for byte in range(0xA0, 0xA6))
SENDERS = [*map(to_hex, list(derive_accounts())[:3]), OUTSIDER]
TARGETS = [COUNTER, FORWARDER, REVERTER, EMPTY]

CALLER = b"\x33"
CALLVALUE = b"\x34"
BLOCK_OPCODES = b"\x41\x42\x43"
"""COINBASE, TIMESTAMP and NUMBER."""
COUNT = op("SSTORE", 0, op("ADD", 1, op("SLOAD", 0)))
REPORTED = [op("SLOAD", 0), op("SELFBALANCE"), *(bytes([each]) for each in BLOCK_OPCODES)]
REPORT = b"".join(op("MSTORE", 32 * index, each) for index, each in enumerate(REPORTED))
LOG = op("MSTORE", 160, CALLER) + op("LOG0", 0, 192)
FORWARD = op("CALL", 100_000, int(COUNTER, 16), CALLVALUE, 0, 0, 0, 64)
PROGRAMS = {
    COUNTER: to_hex(COUNT + REPORT + LOG + op("RETURN", 0, 64)),
    FORWARDER: to_hex(COUNT + FORWARD + LOG + op("RETURN", 0, 64)),
    REVERTER: to_hex(COUNT + FORWARD + op("REVERT", 0, 64)),
}

PROBE = b"\xa6" * 20
"""The devnet has code at this address: `READER` on the compared chain, and `ORACLE` on the other one."""

IGNORED_FIELDS = {"blockHash", "blobGasPrice", "abortReason", "revertData"}
BLOCK_FIELDS = ("number", "timestamp", "miner", "gasLimit", "gasUsed", "baseFeePerGas", "logsBloom", "transactions")

senders = st.sampled_from(SENDERS)
targets = st.sampled_from(TARGETS)
addresses = st.sampled_from([*TARGETS, *SENDERS, COINBASE])
amounts = st.integers(0, 1_000)
ages = st.integers(0, 7)
"""Positions in a list, counted from its end."""
tips = st.integers(1, 3)
transfers = st.tuples(senders, targets | st.none(), amounts, tips)
Transfer: TypeAlias = tuple[str, str | None, int, int]
"""The sender, the recipient or None for a creation, the wei, and the tip in gwei."""


def pick(values: list[str], age: int) -> str:
    return values[-1 - age % len(values)]


class Chain:
    """One of the two servers."""

    def __init__(self, url: str) -> None:
        self._url = url
        self.identifiers: dict[str, str] = {}
        """This server's transaction hashes, snapshot ids and filter ids, by the names that the test gives them."""
        self.last_response: dict[str, Any] = {}

    def ask(self, method: str, *parameters: object) -> Any:
        """Return a result, or the revert data of an error, or `REFUSED`."""
        resolved = [self.identifiers.get(each, each) if isinstance(each, str) else each for each in parameters]
        (self.last_response,) = call_batch(self._url, method, [resolved], SECONDS)
        if error := self.last_response.get("error"):
            assert error["code"] != -32601, error
            return {"reverted": error["data"]} if error["code"] == 3 else REFUSED
        return self.last_response["result"]

    def normalize(self, value: Any) -> Any:
        """Replace transaction hashes with their names, and remove the fields that are null or may differ."""
        if isinstance(value, list):
            return [self.normalize(each) for each in value]
        if isinstance(value, dict):
            keys = set(BLOCK_FIELDS) if "stateRoot" in value else value.keys() - IGNORED_FIELDS
            if value.get("from") == OUTSIDER:
                keys -= {"r", "s", "v", "yParity"}
            if "maxFeePerGas" in value and value["blockNumber"] is None:  # A waiting transaction.
                keys -= {"gasPrice"}
            if "cumulativeGasUsed" in value:  # A receipt.
                keys -= {"blockTimestamp"}
            if value.get("type") in ("CALL", "CREATE") and value.get("from") in SENDERS:  # The outermost call.
                keys -= {"gas", "gasUsed"}
            return {key: self.normalize(value[key]) for key in keys if value.get(key) is not None}
        return next((name for name, each in self.identifiers.items() if each == value and len(each) == 66), value)


def find_differences(ours: Any, theirs: Any, path: str = "result") -> Iterator[str]:
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in sorted(ours.keys() | theirs.keys()):
            yield from find_differences(ours.get(key), theirs.get(key), f"{path}.{key}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for index, (first, second) in enumerate(zip(ours, theirs, strict=True)):
            yield from find_differences(first, second, f"{path}[{index}]")
    elif ours != theirs:
        yield f"{path} is {ours} on the devnet and {theirs} on anvil"


class Comparison(RuleBasedStateMachine):
    """Compares a devnet that has been reset with a new anvil. A timestamp interval keeps real time out of both."""

    def __init__(self, url: str, upstream: str | None = None) -> None:
        """With an `upstream`, both servers are forks of the chain at that URL."""
        super().__init__()
        self.resources = ExitStack()
        self.upstream = upstream
        options = ["--hardfork", "osaka", "--chain-id", "901", "--base-fee", "0"]
        if upstream is not None:
            options += ["--fork-url", upstream, "--no-storage-caching"]
        anvil = self.resources.enter_context(run_anvil(options))
        self.devnet, self.anvil = self.chains = Chain(url), Chain(anvil.url)
        self.transactions: list[str] = []
        self.remote = Chain(url.replace("evm-a", "evm-b"))
        self.remote_read = make_read(PROBE, int(self.remote.ask("eth_chainId"), 16), PROBE)
        self.readings: dict[int, str] = {}
        """The last output of `remote_read` while each block was the head."""
        self.snapshots: list[str] = []
        self.used_snapshots: set[str] = set()
        self.first_mined = self.get_head("number") + 1
        self.is_automatic = True
        self.next_timestamp = 0
        """The last one that was set on this branch."""
        self.saved_timestamps: dict[str, int] = {}

    def teardown(self) -> None:
        self.resources.close()

    def compare(self, method: str, *parameters: object) -> Any:
        """Check that both servers give the same answer, and return it."""
        ours, theirs = (chain.normalize(chain.ask(method, *parameters)) for chain in self.chains)
        differences = list(find_differences(ours, theirs))
        assert not differences, f"{method}{parameters}: {differences}, {self.list_errors()}"
        return ours

    def control(self, method: str, *parameters: object) -> None:
        """Check that both servers accept a control."""
        assert REFUSED not in [chain.ask(method, *parameters) for chain in self.chains], (method, self.list_errors())

    def create(self, names: list[str], method: str, *parameters: object) -> bool:
        """Call a method that returns an identifier, and add its name to `names`. Return False if both refuse."""
        results = [chain.ask(method, *parameters) for chain in self.chains]
        assert results.count(REFUSED) != 1, (method, parameters, self.list_errors())
        if REFUSED in results:
            return False
        names.append(f"{method} {len(names)}")
        for chain, result in zip(self.chains, results, strict=True):
            chain.identifiers[names[-1]] = result
        return True

    def list_errors(self) -> list[object]:
        return [chain.last_response.get("error") for chain in self.chains]

    def get_head(self, field: str) -> int:
        return int(self.anvil.ask("eth_getBlockByNumber", "latest", False)[field], 16)

    def choose_block(self, age: int) -> str:
        return hex(max(self.first_mined, self.get_head("number") - age))

    def list_waiting(self, sender: str) -> list[dict[str, Any]]:
        pool = {key.lower(): each for key, each in self.anvil.ask("txpool_content")["pending"].items()}
        return sorted(pool.get(sender, {}).values(), key=lambda each: int(each["nonce"], 16))

    def is_pool_empty(self) -> bool:
        return not self.anvil.ask("txpool_content")["pending"]

    @initialize(is_automatic=st.booleans())
    def start(self, is_automatic: bool) -> None:
        assert self.devnet.ask("anvil_reset") != REFUSED
        if self.upstream is None:
            for address, code in PROGRAMS.items():
                self.control("anvil_setCode", address, code)
        else:
            self.heads_and_pools_agree()
            self.all_frames_see_one_time()
            self.latest_equals_the_number_of_the_head()
        self.control("anvil_setBalance", OUTSIDER, hex(10**18))
        self.control("anvil_impersonateAccount", OUTSIDER)
        self.control("evm_setNextBlockTimestamp", START_TIME)
        self.configure(1, COINBASE, 30_000_000)
        self.set_automine(is_automatic)
        assert self.devnet.ask("anvil_setCode", to_hex(PROBE), to_hex(READER)) != REFUSED
        assert self.remote.ask("anvil_setCode", to_hex(PROBE), to_hex(ORACLE)) != REFUSED

    # Transactions

    @rule(batch=st.lists(transfers, min_size=1, max_size=4))
    def send(self, batch: list[Transfer]) -> None:
        for sender, to, value, tip in batch:
            self.submit(sender, to, value, tip, self.compare("eth_getTransactionCount", sender, "pending"))
        self.query_pending_block()
        self.query_state(batch[0][1] or batch[0][0], "pending")

    def submit(self, sender: str, to: str | None, value: int, tip: int, nonce: str) -> None:
        # The last bytes of the input make each hash unique, also after a revert.
        data = ("0x" if to else PROGRAMS[FORWARDER]) + f"{len(self.transactions):04x}"
        request = {"from": sender, "to": to, "value": hex(value), "data": data, "gas": hex(GAS), "nonce": nonce}
        # anvil's `eth_sendTransaction` lets a higher tip overtake an earlier nonce, and then loses the transaction.
        tip = 2 if sender == OUTSIDER else tip
        request |= {"maxPriorityFeePerGas": hex(tip * 10**9), "maxFeePerGas": hex((tip + 1) * 10**9)}
        if sender == OUTSIDER:
            is_accepted = self.create(self.transactions, "eth_sendTransaction", request)
        else:
            signed = self.compare("eth_signTransaction", request)
            is_accepted = self.create(self.transactions, "eth_sendRawTransaction", signed)
        if is_accepted and self.is_automatic:
            wait_until(self.is_pool_empty, SECONDS, "anvil to mine")
            assert self.compare("eth_getTransactionReceipt", self.transactions[-1])

    @rule(sender=senders, to=targets, tip=tips)
    def reuse_nonce(self, sender: str, to: str, tip: int) -> None:
        if nonce := int(self.compare("eth_getTransactionCount", sender, "pending"), 16):
            self.submit(sender, to, 0, tip, hex(nonce - 1))

    @rule(sender=senders)
    def drop_last_transaction(self, sender: str) -> None:
        if waiting := self.list_waiting(sender):
            self.compare("anvil_dropTransaction", self.anvil.normalize(waiting[-1]["hash"]))

    @rule(sender=senders)
    def drop_transactions(self, sender: str) -> None:
        self.control("anvil_removePoolTransactions", sender)

    # Controls

    @rule(is_automatic=st.booleans())
    def set_automine(self, is_automatic: bool) -> None:
        while is_automatic and not self.is_pool_empty():
            self.control("evm_mine")
        self.control("evm_setAutomine", is_automatic)
        self.is_automatic = self.compare("anvil_getAutomine")

    @rule(count=st.integers(1, 3))
    def mine(self, count: int) -> None:
        self.control("anvil_mine", hex(count))

    @rule(seconds=st.integers(1, 10**6))
    def set_next_timestamp(self, seconds: int) -> None:
        self.next_timestamp = self.get_head("timestamp") + seconds
        self.control("evm_setNextBlockTimestamp", self.next_timestamp)

    @rule(seconds=st.integers(1, 10**6))
    def go_back_in_time(self, seconds: int) -> None:
        self.edit_remotely(0)  # The stored time would lie in the future.
        self.latest_equals_the_number_of_the_head()
        self.next_timestamp = 0
        self.control("evm_setTime", self.get_head("timestamp") - seconds)
        self.control("evm_mine")

    @rule(fee=st.integers(1, 10**9))
    def mine_with_base_fee(self, fee: int) -> None:
        for each in (fee, 0):
            self.control("anvil_setNextBlockBaseFeePerGas", hex(each))
            self.control("evm_mine")

    @rule(interval=st.integers(1, 12), coinbase=addresses, gas_limit=st.sampled_from([30_000_000, GAS + 50_000]))
    def configure(self, interval: int, coinbase: str, gas_limit: int) -> None:
        self.control("anvil_setBlockTimestampInterval", interval)
        self.control("anvil_setCoinbase", coinbase)
        self.control("evm_setBlockGasLimit", hex(gas_limit))
        self.control("evm_mine")

    @rule(method=st.sampled_from(["anvil_setBalance", "anvil_addBalance"]), address=addresses, amount=amounts)
    def edit_balance(self, method: str, address: str, amount: int) -> None:
        self.control(method, address, hex(10**18 + amount))

    @rule(address=targets, value=amounts)
    def edit_storage(self, address: str, value: int) -> None:
        self.control("anvil_setStorageAt", address, "0x0", f"0x{value:064x}")

    @rule(code=st.sampled_from(list(PROGRAMS.values())))
    def edit_code(self, code: str) -> None:
        self.control("anvil_setCode", EMPTY, code)

    @rule(sender=senders, increase=st.integers(1, 3))
    def edit_nonce(self, sender: str, increase: int) -> None:
        self.drop_transactions(sender)
        nonce = int(self.compare("eth_getTransactionCount", sender, "latest"), 16)
        self.control("anvil_setNonce", sender, hex(nonce + increase))

    @rule()
    def snapshot(self) -> None:
        assert self.create(self.snapshots, "evm_snapshot")
        self.saved_timestamps[self.snapshots[-1]] = self.next_timestamp

    @precondition(lambda self: self.snapshots)
    @rule(age=ages)
    def revert(self, age: int) -> None:
        self.control("anvil_dropAllTransactions")
        name = pick(self.snapshots, age)
        if name in self.used_snapshots:
            # anvil would refuse it too, but would still discard all later snapshots.
            assert self.devnet.ask("evm_revert", name) is False
            return
        assert self.compare("evm_revert", name) is True
        self.used_snapshots.update(self.snapshots[self.snapshots.index(name) :])
        # anvil does not restore these two settings.
        self.anvil.ask("anvil_setCoinbase", f"0x{self.get_head('miner'):040x}")
        self.next_timestamp = self.saved_timestamps[name]
        if self.next_timestamp > self.get_head("timestamp"):
            self.anvil.ask("evm_setNextBlockTimestamp", self.next_timestamp)

    @rule(discarded=transfers, kept=transfers)
    def replace_branch(self, discarded: Transfer, kept: Transfer) -> None:
        """Query the same block numbers on two branches, which the other rules seldom do by chance."""
        self.snapshot()
        for index, transfer in enumerate((discarded, kept)):
            if index:
                self.revert(0)
            self.send([transfer])
            self.mine(2)
            self.query_state(transfer[1] or transfer[0], 1)
            self.query_block(2 if self.is_automatic else 1)
            self.query_transaction(index)

    # The other chain

    @precondition(lambda self: self.is_automatic)
    @rule()
    def send_remotely(self) -> None:
        assert self.remote.ask("eth_sendTransaction", {"to": to_hex(PROBE), "data": "0x01"}) != REFUSED
        self.anvil.ask("evm_mine")  # The devnet's chains seal together.

    @rule(value=amounts)
    def edit_remotely(self, value: int) -> None:
        assert self.remote.ask("anvil_setStorageAt", to_hex(PROBE), "0x0", f"0x{value:064x}") != REFUSED

    @invariant()
    def all_frames_see_one_time(self) -> None:
        for tag in ("latest", "pending"):
            reading = parse_reading(self.devnet.ask("eth_call", self.remote_read, tag))
            assert reading.updated_at <= reading.time == reading.remote_time

    @invariant()
    def latest_equals_the_number_of_the_head(self) -> None:
        head = int(self.devnet.ask("eth_blockNumber"), 16)
        latest = self.devnet.ask("eth_call", self.remote_read, "latest")
        stored = self.remote.ask("eth_getStorageAt", to_hex(PROBE), "0x0", "latest")
        assert parse_reading(latest).updated_at == int(stored, 16)
        self.readings = {number: output for number, output in self.readings.items() if number < head} | {head: latest}
        for number in sorted(self.readings)[-2:]:
            assert self.devnet.ask("eth_call", self.remote_read, hex(number)) == self.readings[number]

    # Queries

    @invariant()
    def heads_and_pools_agree(self) -> None:
        self.compare("eth_getBlockByNumber", "latest", False)
        self.compare("txpool_status")

    @rule(address=addresses, at=ages | st.sampled_from(["latest", "pending"]))
    def query_state(self, address: str, at: int | str) -> None:
        block = self.choose_block(at) if isinstance(at, int) else at
        for method in ("eth_getBalance", "eth_getTransactionCount", "eth_getCode"):
            self.compare(method, address, block)
        self.compare("eth_getStorageAt", address, "0x0", block)
        self.compare("eth_call", {"to": address, "gas": hex(GAS)}, block)

    @rule(age=ages)
    def query_block(self, age: int) -> None:
        block = self.choose_block(age)
        self.compare("eth_getBlockByNumber", block, True)
        self.compare("eth_getBlockReceipts", block)
        self.compare("eth_getLogs", {"fromBlock": block})
        self.compare("eth_getLogs", {"fromBlock": "0x1", "toBlock": block})
        self.compare("trace_block", block)

    @rule()
    def query_pending_block(self) -> None:
        self.compare("eth_getBlockByNumber", "pending", False)

    @precondition(lambda self: self.transactions)
    @rule(age=ages)
    def query_transaction(self, age: int) -> None:
        name = pick(self.transactions, age)
        self.compare("eth_getTransactionByHash", name)
        if receipt := self.compare("eth_getTransactionReceipt", name):
            self.compare("debug_traceTransaction", name, {"tracer": "callTracer"})
            assert self.devnet.last_response["result"]["gasUsed"] == receipt["gasUsed"]
            self.compare("trace_transaction", name)


@contextmanager
def run_upstream(chain_id: int, timestamp: int, probe: bytes, blocks: int) -> Iterator[str]:
    """Yield the URL of a chain that has the contracts and has used them. The last block calls the probe."""
    with run_anvil(["--chain-id", str(chain_id), "--timestamp", str(timestamp), "--base-fee", "0"]) as anvil:
        for address, code in (PROGRAMS | {to_hex(PROBE): to_hex(probe)}).items():
            ask(anvil.url, "anvil_setCode", address, code)
        for _ in range(blocks - 1):
            transact(anvil.url, FORWARDER, b"")
        transact(anvil.url, to_hex(PROBE), b"\1")
        yield anvil.url


@pytest.mark.parametrize("is_forked", [False, True], ids=["new chains", "two forks"])
def test_random_sequences_get_the_same_answers_as_on_anvil(monkeypatch: pytest.MonkeyPatch, is_forked: bool) -> None:
    monkeypatch.setenv("PATH", TOOL_PATH)
    # Shrinking would take thousands of sequences.
    limits = settings(max_examples=SEQUENCES or 8, derandomize=not SEQUENCES, phases=[Phase.generate], database=None)
    with ExitStack() as stack:
        options = ["--base-fee", "0"]
        upstream = None
        if is_forked:
            # The other chain's pin is later, so its oracle was updated after the compared chain's pin.
            upstream = stack.enter_context(run_upstream(901, timestamp=1_700_000_000, probe=READER, blocks=3))
            other = stack.enter_context(run_upstream(902, timestamp=1_700_005_000, probe=ORACLE, blocks=5))
            options += [f"--fork=evm-a={upstream}", f"--fork=evm-b={other}"]
        devnet = stack.enter_context(Devnet(1, "evm-a:evm,evm-b:evm", options=options, profile="development"))
        url = devnet.ready["rollups"][0]["eth_rpc"]
        run_state_machine_as_test(lambda: Comparison(url, upstream), settings=limits)  # type: ignore[arg-type]
