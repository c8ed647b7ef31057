"""Measure what one more reader of a new EVM block costs a validator, for small and for large blocks. This needs Linux.

The result is the CPU time per call or notification in V, the time of one signature verification. The script exits
with 1 if a `newHeads` notification of a large block costs over 1.5 times that of a small one. The other methods cost
more for a large block, because most of them return its contents.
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
from statistics import median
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
SENDERS = 20
SUBSCRIPTIONS_PER_READER = 10
"""With fewer, the variation in the cost of making a large block would hide the cost of its notifications."""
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


def send_request(connection: ClientConnection, method: str, *params: object) -> None:
    """Send a JSON-RPC request without waiting for its response."""
    connection.send(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}))


def call(connection: ClientConnection, method: str, *params: object) -> Any:
    """Return the result of a JSON-RPC call on a connection that has no subscription."""
    send_request(connection, method, *params)
    return json.loads(connection.recv(TIMEOUT_SECONDS))["result"]


def receive_heads(reader: ClientConnection, block_hash: str) -> int:
    """Receive notifications until each subscription has reported a block, and return their number."""
    hashes: list[str] = []
    while hashes.count(block_hash) < SUBSCRIPTIONS_PER_READER:
        if notification := json.loads(reader.recv(TIMEOUT_SECONDS)).get("params"):
            hashes.append(notification["result"]["hash"])
    return len(hashes)


class Experiment:
    """Makes blocks of token transfers on one validator, and lets readers read them."""

    def __init__(self, network: bench.BenchNetwork, rounds: int, readers: int) -> None:
        self._readers = readers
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
            # The lowest nonces go last, so that all transfers become ready together and enter one block.
            submission.send(encode(SubmitRequest(1, tuple(transfer.item_bytes for transfer in transfers[::-1]))))
            submission.recv(TIMEOUT_SECONDS)
            for _ in range(int(TIMEOUT_SECONDS / POLL_SECONDS)):
                if receipt := call(chain, "eth_getTransactionReceipt", f"0x{transfers[-1].id.hex()}"):
                    if call(chain, "eth_getBlockTransactionCountByNumber", receipt["blockNumber"]) != hex(size):
                        sys.exit("the transfers entered several blocks")
                    return dict(receipt)
                time.sleep(POLL_SECONDS)
        sys.exit("a transfer was not included")

    def measure(self, method: str, size: int) -> float:
        """Return the validator's CPU seconds for one read of a block with `size` transactions."""
        with ExitStack() as stack:
            readers = [stack.enter_context(self._connect()) for _ in range(self._readers)]
            if method in POLLS:
                return median(self._poll(method, size, readers) for _ in range(self._rounds))
            block_seconds = median(self._notify(size, [])[0] for _ in range(self._rounds))
            for reader in readers * SUBSCRIPTIONS_PER_READER:
                send_request(reader, "eth_subscribe", method)
                while "id" not in json.loads(reader.recv(TIMEOUT_SECONDS)):
                    pass
            self._notify(1, readers)  # This takes the notifications that were sent meanwhile.
            rounds = [self._notify(size, readers) for _ in range(self._rounds)]
            return median((seconds - block_seconds) / notifications for seconds, notifications in rounds)

    def _poll(self, method: str, size: int, readers: Sequence[ClientConnection]) -> float:
        """Make a block, let each reader ask about it, and return the CPU seconds per call."""
        params = POLLS[method](self._make_block(size))
        started = self._read_cpu_seconds()
        for reader in readers:
            call(reader, method, *params)
        return (self._read_cpu_seconds() - started) / len(readers)

    def _notify(self, size: int, readers: Sequence[ClientConnection]) -> tuple[float, int]:
        """Return the CPU seconds for making a block and announcing it, and the number of notifications."""
        started = self._read_cpu_seconds()
        block_hash = self._make_block(size)["blockHash"]
        notifications = sum(receive_heads(reader, block_hash) for reader in readers)
        return self._read_cpu_seconds() - started, notifications


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--readers", type=int, default=100, choices=range(1, 101), metavar="1..100")
    parser.add_argument("--rounds", type=int, default=5, help="blocks for each measurement")
    parser.add_argument("--methods", nargs="+", choices=["newHeads", *POLLS], default=["newHeads", *POLLS])
    options = parser.parse_args()
    ratios = {}
    with (
        patch.object(bench, "RunOptions", partial(RunOptions, settings=SETTINGS)),
        bench.bench_network("erc20", accounts=SENDERS, validators=1) as network,
    ):
        experiment = Experiment(network, options.rounds, options.readers)
        for method in options.methods:
            small = experiment.measure(method, 1)
            large = experiment.measure(method, LARGE_BLOCK)
            verify_seconds = bench.measure_verify_us() / 1e6
            ratios[method] = round(large / small, 2)
            costs = {"small_v": round(small / verify_seconds, 1), "large_v": round(large / verify_seconds, 1)}
            print_json({"method": method, **costs, "ratio": ratios[method]})
    return 1 if ratios.get("newHeads", 0) > MAX_RATIO else 0


if __name__ == "__main__":
    sys.exit(main())
