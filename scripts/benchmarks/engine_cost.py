"""Measure the CPU time and memory that checking and executing a transaction cost one node.

    uv run python -m scripts.benchmarks.engine_cost [--accounts N] [--legs 1|2] [--block-size N] [--blocks N]

Every leg is a transfer between random accounts. The measurement covers `check_item` without the signature check,
execution, all Merkle roots and garbage collection. V is the time of one Ed25519 verification in the same run.
"""

from __future__ import annotations

import argparse
import gc
import json
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice
from random import Random
from time import process_time

import psutil

from scripts.benchmarks.harness import BASE_GENESIS, make_child
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.node.process import GC_THRESHOLDS
from sequencer.protocol.chain.genesis import Genesis, Rollup, RollupKind
from sequencer.protocol.crypto.signatures import SIGNATURE_BYTES, Ed25519Signer, verify_with_libsodium
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.bundle import Bundle, Leg, Operation
from sequencer.protocol.items.item import SignedBundle, check_items
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Address
from sequencer.replica.pipeline import MAX_WORK_PER_SLICE

ROLLUPS = (1, 2)
BALANCE = 10**9
VERIFICATIONS_PER_BLOCK = 10


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--accounts", type=int, default=10_000)
    parser.add_argument("--legs", type=int, choices=(1, 2), default=1)
    parser.add_argument("--block-size", type=int, default=250)
    parser.add_argument("--blocks", type=int, default=80)
    arguments = parser.parse_args()
    gc.set_threshold(*GC_THRESHOLDS)
    print(json.dumps(measure(arguments.accounts, arguments.legs, arguments.block_size, arguments.blocks)))


def make_genesis(accounts: Sequence[Address]) -> Genesis:
    """Return a genesis that funds the sorted `accounts` on both rollups."""
    balances = tuple((make_balance_key("USD", account), BALANCE) for account in accounts)
    rollups = tuple(Rollup(rollup, f"r{rollup}", "transfer", RollupKind.EMBEDDED, balances) for rollup in ROLLUPS)
    return replace(BASE_GENESIS, rollups=rollups, fee_balances=tuple((account, BALANCE) for account in accounts))


def generate_items(genesis: Genesis, accounts: Sequence[Address], leg_count: int, rng: Random) -> Iterator[bytes]:
    """Yield valid bundles with placeholder signatures."""
    sequences: Counter[Address] = Counter()
    while True:
        payer = rng.choice(accounts)
        legs = tuple(
            Leg(rollup, payer, (), (Operation("transfer", ("USD", rng.choice(accounts), 1)),), None)
            for rollup in rng.sample(ROLLUPS, leg_count)
        )
        bundle = Bundle(genesis.network_id, payer, 0, sequences[payer], 0, 2**40, 0, (), legs)
        sequences[payer] += 1
        yield SignedBundle(bundle, (bytes(SIGNATURE_BYTES),)).item_bytes


def measure(account_count: int, leg_count: int, block_size: int, blocks: int) -> dict[str, float]:
    """Return the costs per transaction, the longest uninterruptible calls and the growth of the process."""
    rng, signer = Random(1), Ed25519Signer(bytes(32))
    signature = signer.sign(b"")
    accounts = sorted(rng.randbytes(32) for _ in range(account_count))
    genesis = make_genesis(accounts)
    engine, source = ExecutionEngine(genesis), generate_items(genesis, accounts, leg_count, rng)
    gc.collect()
    gc.freeze()
    initial_bytes = psutil.Process().memory_info().rss
    seconds: dict[str, list[float]] = {"verify": [], "check": [], "step": [], "finish": [], "gc": []}

    def record(phase: str, start: float) -> float:
        now = process_time()
        seconds[phase].append(now - start)
        return now

    for _ in range(blocks):
        items, start = list(islice(source, block_size)), process_time()
        for _ in range(VERIFICATIONS_PER_BLOCK):
            verify_with_libsodium(signer.public_key, b"", signature)
        start = record("verify", start)
        checked = check_items(items, genesis.item_rules, lambda public_key, message, signature: True)
        start = record("check", start)
        engine.begin(make_child(engine.header), list(zip(items, checked, strict=True)))
        while not engine.step(MAX_WORK_PER_SLICE):
            start = record("step", start)
        start = record("step", start)
        executed = engine.finish()
        start = record("finish", start)
        gc.collect(1)  # A node does this on a timer.
        record("gc", start)
        assert all(result.status is Status.COMMIT for result in executed.results)

    verify_us = 1e6 * sum(seconds.pop("verify")) / (blocks * VERIFICATIONS_PER_BLOCK)
    costs = {f"{phase}_us": 1e6 * sum(times) / (blocks * block_size) for phase, times in seconds.items()}
    report = {
        "total_v": sum(costs.values()) / verify_us,
        "verify_us": verify_us,
        **costs,
        "max_step_ms": 1e3 * max(seconds["step"]),
        "max_finish_ms": 1e3 * max(seconds["finish"]),
        "max_gc_ms": 1e3 * max(seconds["gc"]),
        "growth_mb": (psutil.Process().memory_info().rss - initial_bytes) / 1e6,
    }
    return {name: round(value, 2) for name, value in report.items()}


if __name__ == "__main__":
    main()
