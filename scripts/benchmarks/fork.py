"""Compare a cold and a warm Uniswap swap on a forked devnet of four validators with those on `anvil --fork-url`.

    uv run python -m scripts.benchmarks.fork [--latency-ms 30] [--runs 3]

It needs anvil on PATH and `npm install`. It fails if the median cold swap makes more than 1.2 times anvil's requests or
takes more than twice its time, or if a warm swap makes any request. A swap lasts from its sending to its receipt.
"""

from __future__ import annotations

import argparse
import sys
import time
from statistics import median
from typing import NamedTuple

from scripts.benchmarks.upstream import Exchange, Proxy, deploy_exchange, run_proxy
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.l1.anvil import run_anvil

MAX_REQUEST_RATIO = 1.2
MAX_TIME_RATIO = 2


class Costs(NamedTuple):
    """Those of the first two swaps on a new fork."""

    cold_requests: float
    cold_ms: float
    warm_requests: float
    warm_ms: float


def measure(url: str, exchange: Exchange, proxy: Proxy) -> Costs:
    """Swap twice. anvil asks the provider for the receipts of pending transactions, which is not counted."""
    costs: list[float] = []
    for _ in range(2):
        proxy.calls.clear()
        started = time.perf_counter()
        if exchange.swap(url)["status"] != "0x1":
            raise RuntimeError("the swap has failed")
        elapsed_ms = 1_000 * (time.perf_counter() - started)
        costs += [sum(method != "eth_getTransactionReceipt" for method, _ in proxy.calls), elapsed_ms]
    return Costs(*costs)


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--latency-ms", type=float, default=30)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    runs = {name: list[Costs]() for name in ("anvil", "devnet")}
    with run_anvil([]) as upstream, run_proxy(upstream.url, options.latency_ms / 1_000) as proxy:
        exchange = deploy_exchange(upstream.url)
        for _ in range(options.runs):
            with run_anvil(["--fork-url", proxy.url, "--no-storage-caching"]) as anvil:
                runs["anvil"].append(measure(anvil.url, exchange, proxy))
            with Devnet(
                rollups="a:evm", profile="development", options=["--fork", f"a={proxy.url}"], strict=False
            ) as devnet:
                runs["devnet"].append(measure(devnet.ready["rollups"][0]["eth_rpc"], exchange, proxy))
    medians = [Costs(*map(median, zip(*measured, strict=True))) for measured in runs.values()]
    theirs, ours = medians
    for name, costs in zip(runs, medians, strict=True):
        print("{:6}  cold: {:.0f} requests, {:.0f} ms  warm: {:.0f} requests, {:.0f} ms".format(name, *costs))
    is_frugal = ours.cold_requests <= MAX_REQUEST_RATIO * theirs.cold_requests and ours.warm_requests == 0
    return int(not is_frugal or ours.cold_ms > MAX_TIME_RATIO * theirs.cold_ms)


if __name__ == "__main__":
    sys.exit(main())
