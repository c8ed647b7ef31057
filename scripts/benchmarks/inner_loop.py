"""Compare what a contract's test suite waits for on a devnet and on anvil. This is the section `loop` of `report`.

One client sends each request after the previous response, over one connection, and checks the results. Wall times are
medians. CPU times are means over all of the server's processes.
"""

import http.client
import json
import statistics
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from itertools import count
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import psutil

from scripts.benchmarks.anvil_baseline import read_cpu_seconds
from scripts.support.tables import Row
from sequencer.api.contracts import load_contract
from sequencer.protocol.errors import LocalError
from sequencer.sdk.abi import encode_call
from sequencer.testing.bench import erc20
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.l1.anvil import run_anvil

TOKEN = f"0x{erc20.TOKEN_ADDRESS.hex()}"
RECIPIENT = b"\xbb" * 20
TRANSFER = {
    "to": TOKEN,
    "data": f"0x{encode_call('transfer(address,uint256)', RECIPIENT, 1).hex()}",
}
BALANCE_OF = {"to": TOKEN, "data": f"0x{encode_call('balanceOf(address)', RECIPIENT).hex()}"}
TIMEOUT_SECONDS = 60
POLL_SECONDS = 0.000_5


class Cost(NamedTuple):
    """The cost of one repetition."""

    wall_ms: float
    cpu_ms: float


class TokenTests:
    """The steps of a token's tests. Each raises `LocalError` after a wrong answer."""

    def __init__(self, connection: http.client.HTTPConnection, path: str) -> None:
        self._connection = connection
        self._path = path
        self._balance = 0
        self._gas = count(100_000)  # anvil can lose a transaction that has the hash of one that was just reverted.
        self._sender = self._call("eth_accounts")[0]
        self._first_nonce = int(self._call("eth_getTransactionCount", self._sender, "latest"), 16)
        slot = erc20.get_balance_slot(bytes.fromhex(self._sender[2:]))
        self._call("anvil_setCode", TOKEN, f"0x{load_contract('Token').deployed_bytecode.hex()}")
        self._call("anvil_setStorageAt", TOKEN, hex(slot), f"0x{erc20.BALANCE:064x}")

    def _call(self, method: str, *params: object) -> Any:
        body = json.dumps({"jsonrpc": "2.0", "id": 0, "method": method, "params": params}).encode()
        self._connection.request("POST", self._path, body, {"content-type": "application/json"})
        response = json.load(self._connection.getresponse())
        if "error" in response:
            raise LocalError(f"{method}: {response['error']}")
        return response["result"]

    def transfer(self) -> None:
        # anvil serves a receipt before it removes the transaction from its pool. Just after a revert, it would choose
        # the nonce that follows that stale entry, and then drop the new transaction as invalid.
        nonce = self._first_nonce + self._balance
        fields = {"from": self._sender, "nonce": hex(nonce), "gas": hex(next(self._gas))}
        digest = self._call("eth_sendTransaction", TRANSFER | fields)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (receipt := self._call("eth_getTransactionReceipt", digest)) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
        if not receipt or receipt["status"] != "0x1":
            raise LocalError(f"the transfer {digest} has the receipt {receipt}")
        self._balance += 1

    def check_balance(self) -> None:
        if (balance := int(self._call("eth_call", BALANCE_OF, "latest"), 16)) != self._balance:
            raise LocalError(f"the balance is {balance} instead of {self._balance}")

    def run_isolated(self, transfers: int) -> None:
        snapshot = self._call("evm_snapshot")
        for _ in range(transfers):
            self.transfer()
            self.check_balance()
        if not self._call("evm_revert", snapshot):
            raise LocalError(f"the snapshot {snapshot} is unknown")
        self._balance -= transfers


STEPS: dict[str, Callable[[TokenTests], None]] = {
    "Send and receipt": TokenTests.transfer,
    "`eth_call`": TokenTests.check_balance,
    "Snapshot and revert": lambda tests: tests.run_isolated(0),
    "A test with three sends": lambda tests: tests.run_isolated(3),
}


def measure_server(url: str, pid: int, seconds: float) -> dict[str, Cost]:
    """Repeat each step for `seconds`, and return the costs by the name of the step."""
    costs = {}
    parts = urlsplit(url)
    with closing(http.client.HTTPConnection(parts.netloc, timeout=TIMEOUT_SECONDS)) as connection:
        tests = TokenTests(connection, parts.path or "/")
        for name, step in STEPS.items():
            step(tests)
            times = list[float]()
            cpu = read_cpu_seconds(pid)
            end = time.perf_counter() + seconds
            while (start := time.perf_counter()) < end or not times:
                step(tests)
                times.append(time.perf_counter() - start)
            costs[name] = Cost(1e3 * statistics.median(times), 1e3 * (read_cpu_seconds(pid) - cpu) / len(times))
    return costs


def compare_with_anvil(sizes: Sequence[int], seconds: float) -> list[Row]:
    """Return a row for each step on anvil, which must be on PATH, and on a devnet with each number of validators."""
    with run_anvil(()) as anvil:
        servers = {"anvil": measure_server(anvil.url, anvil.pid, seconds)}
    for size in sizes:
        with Devnet(size, profile="development", evm=True, strict=False) as devnet:
            url = next(rollup["eth_rpc"] for rollup in devnet.ready["rollups"] if "eth_rpc" in rollup)
            supervisor = psutil.Process(devnet.get_pid("val0")).ppid()
            servers[f"{size} validator{'s' * (size > 1)}"] = measure_server(url, supervisor, seconds)
    return [
        {
            "Step": step,
            "Node": name,
            "Wall in ms": costs[step].wall_ms,
            "Wall / anvil": costs[step].wall_ms / baseline.wall_ms,
            "CPU in ms": costs[step].cpu_ms,
            "CPU / anvil": costs[step].cpu_ms / baseline.cpu_ms if baseline.cpu_ms else None,
        }
        for step, baseline in servers["anvil"].items()
        for name, costs in servers.items()
    ]
