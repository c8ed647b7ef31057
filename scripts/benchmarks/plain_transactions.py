"""Measure the CPU time that a node spends on a plain transaction of a rollup that it does not execute.

The node checks wrappers of 100 ERC-20 transfers and executes the blocks that order them. The transport and the disk are
left out; `sequencer bench --workload ordering` includes them.
"""

from __future__ import annotations

import argparse
import json
import statistics
import time

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.kinds import MAX_GAS_PER_SECOND
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Status
from sequencer.testing.bench import external
from sequencer.testing.bench.network import VERIFICATIONS_PER_SAMPLE, measure_verify_us
from sequencer.testing.devnet.network import DevnetConfig

TRANSACTIONS_PER_WRAPPER = 100
BLOCK_INTERVAL_MS = 500
"""This leaves the rollup's gas budget time to refill."""


def measure(wrappers: int = 100) -> dict[str, float]:
    """Return the median cost per transaction in microseconds and in V. Each wrapper has a block to itself."""
    keys = [number.to_bytes(32) for number in range(1, 101)]
    network, traffic = external.prepare(
        DevnetConfig(1, external.describe_rollups("evm", 1, MAX_GAS_PER_SECOND), seed=1), keys
    )
    engine = ExecutionEngine(network.genesis)
    items = [traffic.make(number, TRANSACTIONS_PER_WRAPPER).item_bytes for number in range(wrappers)]
    costs_us = []
    verify_us = []
    for item in items:
        header = _make_child(engine.header)
        start = time.thread_time()
        engine.begin(header, [(item, check_item(item, network.genesis.item_rules, verify_ed25519))])
        (result,) = engine.complete().results
        costs_us.append(1e6 * (time.thread_time() - start) / TRANSACTIONS_PER_WRAPPER)
        verify_us.append(measure_verify_us(VERIFICATIONS_PER_SAMPLE))
        if result.status is not Status.COMMIT:
            raise RuntimeError(f"a wrapper did not commit: {result.reason}")
    cost_us = statistics.median(costs_us)
    return {"cpu_us_per_tx": round(cost_us, 2), "cpu_v_per_tx": round(cost_us / statistics.median(verify_us), 3)}


def _make_child(parent: BlockHeader) -> BlockHeader:
    return BlockHeader(
        epoch=parent.epoch,
        view=parent.view + 1,
        height=parent.height + 1,
        parent_view=parent.view,
        parent_digest=parent.digest,
        time_ms=parent.time_ms + BLOCK_INTERVAL_MS,
        flags=0,
        cut=parent.cut,
    )


def main() -> None:
    """Print the result as JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--wrappers", type=int, default=100)
    print(json.dumps(measure(parser.parse_args().wrappers)))


if __name__ == "__main__":
    main()
