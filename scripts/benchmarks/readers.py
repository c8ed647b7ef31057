"""Measure what one more reader of a new EVM block costs a validator, for small and for large blocks. This needs Linux.

The result is the CPU time per reader and block in V, the time of one signature verification. The cost of making the
blocks is measured without readers and subtracted. The script exits with 1 if a `newHeads` notification of a large block
costs over 1.5 times that of a small one. The other results grow with the block, because they hold its contents.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import count
from typing import Any
from unittest.mock import patch

from websockets.sync.client import ClientConnection, connect

from sequencer.api.stream import SUBMIT_PATH, SubmitRequest
from sequencer.cli.output import print_json
from sequencer.protocol.codec import encode
from sequencer.testing.bench import erc20
from sequencer.testing.bench import network as bench
from sequencer.testing.devnet.directory import RunOptions

LARGE_BLOCK = 200
MAX_RATIO = 1.5
TIMEOUT_SECONDS = 120
POLL_SECONDS = 0.1
SETTINGS = (
    "rpc.limits.cpu_share=1.0",
    "rpc.limits.max_streams_per_address=128",
    "rpc.limits.stream_rate_per_second=1e7",
    f"rpc.limits.max_request_seconds={TIMEOUT_SECONDS}",
)
"""All readers have one address, whose limits would otherwise slow them down."""

Receipt = dict[str, Any]
POLLS: dict[str, Callable[[Receipt], list[object]]] = {
    "eth_getBlockByNumber": lambda receipt: [receipt["blockNumber"], True],
    "eth_getBlockReceipts": lambda receipt: [receipt["blockNumber"]],
    "eth_getLogs": lambda receipt: [{"fromBlock": receipt["blockNumber"], "toBlock": receipt["blockNumber"]}],
    "eth_getTransactionReceipt": lambda receipt: [receipt["transactionHash"]],
}
"""The parameters with which each method asks about the block of a receipt."""


def call(connection: ClientConnection, method: str, *params: object) -> Any:
    """Return the result of a JSON-RPC call on a connection that has no subscription."""
    connection.send(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}))
    return json.loads(connection.recv(TIMEOUT_SECONDS))["result"]


def read_block(reader: ClientConnection, method: str, receipt: Receipt) -> int:
    """Read the block of a receipt, and return the number of blocks read. A subscriber also gets the earlier ones."""
    if method in POLLS:
        call(reader, method, *POLLS[method](receipt))
        return 1
    blocks = 1
    while json.loads(reader.recv(TIMEOUT_SECONDS))["params"]["result"]["hash"] != receipt["blockHash"]:
        blocks += 1
    return blocks


class Experiment:
    """Makes blocks of token transfers on one validator, and lets readers read them."""

    def __init__(self, network: bench.BenchNetwork, rounds: int) -> None:
        self._node = network.nodes[0]
        self._rounds = rounds
        self._traffic = erc20.TokenTraffic(network.genesis.rollups[0], network.keys)
        self._numbers = count()

    def _connect(self, path: str = "/evm/evm-a") -> ClientConnection:
        url = self._node.rpc.replace("http", "ws") + path
        return connect(url, open_timeout=TIMEOUT_SECONDS, compression=None, max_size=None, proxy=None)

    def _read_cpu_seconds(self) -> float:
        """Read the validator's CPU clock, as `clock_getcpuclockid` names it. psutil counts only whole ticks."""
        return time.clock_gettime(~self._node.pid << 3 | 2)

    def _make_block(self, size: int) -> Receipt:
        """Send `size` transfers, and return the receipt of the last one."""
        transfers = [self._traffic.make(next(self._numbers), 1) for _ in range(size)]
        with self._connect(SUBMIT_PATH) as submission, self._connect() as chain:
            submission.send(encode(SubmitRequest(1, tuple(transfer.item_bytes for transfer in transfers))))
            submission.recv(TIMEOUT_SECONDS)
            for _ in range(int(TIMEOUT_SECONDS / POLL_SECONDS)):
                if receipt := call(chain, "eth_getTransactionReceipt", f"0x{transfers[-1].id.hex()}"):
                    return dict(receipt)
                time.sleep(POLL_SECONDS)
        sys.exit("a transfer was not included")

    def measure(self, method: str, size: int, reader_count: int) -> tuple[float, int]:
        """Return the validator's CPU seconds per read, and the mean number of transactions in the blocks."""
        alone_seconds, _, _ = self._run_rounds(method, size, [])
        with ExitStack() as stack:
            readers = [stack.enter_context(self._connect()) for _ in range(reader_count)]
            if method not in POLLS:
                for reader in readers:
                    call(reader, "eth_subscribe", method)
                self._run_rounds(method, 1, readers)  # This takes the notifications that were sent meanwhile.
            seconds, reads, transactions = self._run_rounds(method, size, readers)
        return (seconds - alone_seconds) / reads, transactions // self._rounds

    def _run_rounds(self, method: str, size: int, readers: Sequence[ClientConnection]) -> tuple[float, int, int]:
        """Return the CPU seconds, the number of reads, and the number of transactions in the rounds' last blocks."""
        started = self._read_cpu_seconds()
        reads = transactions = 0
        for _ in range(self._rounds):
            receipt = self._make_block(size)
            transactions += int(receipt["transactionIndex"], 16) + 1
            reads += sum(read_block(reader, method, receipt) for reader in readers)
        return self._read_cpu_seconds() - started, reads, transactions


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--readers", type=int, default=100, choices=range(1, 121), metavar="1..120")
    parser.add_argument("--rounds", type=int, default=6, help="blocks for each measurement")
    parser.add_argument("--methods", nargs="+", choices=["newHeads", *POLLS], default=["newHeads", *POLLS])
    options = parser.parse_args()
    ratios = {}
    with (
        patch.object(bench, "RunOptions", partial(RunOptions, settings=SETTINGS)),
        bench.bench_network("erc20", accounts=LARGE_BLOCK, validators=1) as network,
    ):
        experiment = Experiment(network, options.rounds)
        for method in options.methods:
            small, _ = experiment.measure(method, 1, options.readers)
            large, transactions = experiment.measure(method, LARGE_BLOCK, options.readers)
            verify_seconds = bench.measure_verify_us() / 1e6
            ratios[method] = round(large / small, 2)
            costs = {"small_v": round(small / verify_seconds, 1), "large_v": round(large / verify_seconds, 1)}
            print_json({"method": method, **costs, "ratio": ratios[method], "large_block_transactions": transactions})
    return 1 if ratios.get("newHeads", 0) > MAX_RATIO else 0


if __name__ == "__main__":
    sys.exit(main())
