"""Measure a real validator and a full node whose EVM chain has millions of storage slots. This needs Linux.

Each stage prints the CPU time that the node has spent on it, and the peak memory of its process so far. Cold reads miss
the node's cache and the page cache. With `--kills`, the script instead kills the nodes while they save, prune and sync.
The exit status is 1 if a transaction is lost.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import trio

from sequencer.cli.output import print_json
from sequencer.sdk.client import Client
from sequencer.testing.bench.large_state import WRITTEN_SLOTS, LargeNetwork
from sequencer.testing.bench.network import ACCEPT_SECONDS, DEFAULT_ACCOUNTS, measure_verify_us
from sequencer.testing.devnet.process import NodeProcess
from sequencer.testing.devnet.temporary import temporary_directory
from sequencer.testing.load.generator import LoadGenerator, Phase

READ_SLOTS = 7_000
"""As many as one transaction has gas for."""
WRITING_TRANSACTIONS = 100


def read_cpu_seconds(node: NodeProcess) -> float:
    return float(sum(psutil.Process(node.pid).cpu_times()[:2]))


def report(stage: str, node: NodeProcess, earlier_cpu: float = 0, **results: float) -> None:
    (peak_kb,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())
    cpu_seconds = round(read_cpu_seconds(node) - earlier_cpu, 2)
    print_json({"stage": stage, "cpu_s": cpu_seconds, "peak_mb": round(int(peak_kb) * 1.024e-3), **results})


@contextmanager
def measure(stage: str, node: NodeProcess) -> Iterator[dict[str, float]]:
    cpu = read_cpu_seconds(node)
    started = time.monotonic()
    results = dict[str, float]()
    yield results
    report(stage, node, cpu, wall_s=round(time.monotonic() - started, 2), **results)


def evict_pages(home: Path) -> int:
    """Remove the database's tables from the page cache, and return their size in bytes."""
    size = 0
    for path in (home / "state").glob("*.sst"):
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            size += os.fstat(file.fileno()).st_size
    return size


async def run_stages(network: LargeNetwork, validator: NodeProcess, phase: Phase) -> int:
    """Return the number of transactions without an outcome."""
    report("start", validator)
    await network.wait_for_status(validator, "height", 20)  # RocksDB may still be compacting the first state.
    print_json({"disk_mb": evict_pages(validator.home) // 10**6})
    with measure(f"{READ_SLOTS} cold reads", validator):
        await network.send(validator, range(READ_SLOTS))
        await network.wait_for_sent(validator)
    generator = LoadGenerator(network.traffic, ACCEPT_SECONDS)
    generator.presign([phase])
    async with Client([validator.rpc], network.genesis) as client:
        with measure("ERC-20 transfers", validator) as results:
            (load,) = await generator.run(client, [phase])
            results.update(final=load.final, per_s=load.final_in_time / phase.seconds)
    with measure(f"{WRITING_TRANSACTIONS * WRITTEN_SLOTS} scattered writes", validator):
        for start in range(0, WRITING_TRANSACTIONS * WRITTEN_SLOTS, WRITTEN_SLOTS):
            await network.send(validator, range(start, start + WRITTEN_SLOTS), 2)
            await network.wait_for_sent(validator)
    await network.wait_for_status(validator, "oldest_height", 2)
    follower = await network.start(network.follower)
    slowest = 0.0
    height = 0
    with measure("serving state sync", validator), measure("state sync", follower) as results:
        while not height:
            await trio.sleep(0.1)
            asked = time.monotonic()
            height = (await network.call(follower, "seq_status"))["height"]
            slowest = max(slowest, time.monotonic() - asked)
        results.update(slowest_status_s=round(slowest, 2))
    await network.wait_for_sent(follower)
    await validator.stop()
    report("restart", await network.start(network.validator))
    return load.unknown


async def run(network: LargeNetwork, phase: Phase, kills: int) -> int:
    try:
        validator = await network.start(network.validator)
        return await (
            network.count_lost_writes(validator, -(-kills // 2)) if kills else run_stages(network, validator, phase)
        )
    finally:
        await network.stop()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--slots", type=int, default=5_000_000)
    parser.add_argument("--rate", type=float, default=500, help="ERC-20 transfers per second")
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--kills", type=int, default=0)
    options = parser.parse_args()
    settings = (
        f"storage.retain_heights={8 if options.kills else 200}",
        "storage.retain_empty_heights=0",
        "storage.retain_seconds=0",
    )
    with temporary_directory() as directory:
        network = LargeNetwork(directory, options.slots, DEFAULT_ACCOUNTS, settings)
        lost = trio.run(run, network, Phase(options.rate, options.seconds), options.kills)
    print_json({"lost": lost, "verify_us": measure_verify_us()})
    return 1 if lost else 0


if __name__ == "__main__":
    sys.exit(main())
