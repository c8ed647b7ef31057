"""Measure honest latency and memory growth while four validators and a full node are flooded.

One honest client sends transfers to the validator whose RPC port is attacked, and another sends them through the full
node, which shares the attacker's address. A flood passes if both medians stay within twice those of the undisturbed
phase and no node grows by 100 MB. While peers squat, a new full node must also join. The attacker is another process on
the same machine, so its own CPU use counts against the result.
"""

from __future__ import annotations

import argparse
import multiprocessing
import signal
import statistics
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path

import psutil
import trio

from scripts.benchmarks.flood_attacker import FLOODS, Attacker
from sequencer.api.keys import read_key
from sequencer.cli.output import print_result
from sequencer.node.genesis.rollups import DEFAULT_ROLLUPS
from sequencer.node.home.home import read_home
from sequencer.node.home.identity import make_network_config
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.item import SignedBundle
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.sdk.client import Client
from sequencer.testing import Devnet
from sequencer.testing.devnet.ports import find_free_addresses

MAX_RATIO = 2
MAX_GROWTH_MB = 100
PAUSE_SECONDS = 0.05
CLIENTS = {"val0": "alice", "full0": "bob"}
"""The node and the payer of each honest client."""
VALID_UNTIL = 2**40


class Wallet:
    """Signs the transfers of the honest clients on a new devnet."""

    def __init__(self, devnet: Devnet) -> None:
        self.genesis = Genesis.from_bytes(Path(devnet.ready["genesis"]).read_bytes())
        self._accounts = {each["name"]: Account(read_key(Path(each["key_file"]))) for each in devnet.ready["accounts"]}
        self._sequences: Counter[str] = Counter()

    def sign_transfer(self, name: str) -> SignedBundle:
        """Sign the named account's next transfer of 1 gold to dave."""
        payer, transfer = self._accounts[name], operation("transfer", "gold", self._accounts["dave"].address, 1)
        builder = BundleBuilder(self.genesis).add_leg("alpha", payer, [transfer])
        bundle = builder.build(payer, self._sequences[name], 0, valid_until=VALID_UNTIL)
        self._sequences[name] += 1
        return sign_bundle(bundle, [payer])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--floods", nargs="+", choices=FLOODS, default=list(FLOODS))
    parser.add_argument("--seconds", type=float, default=8, help="duration of each phase")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The devnet has its own session and would stay behind.
    passed = []
    with Devnet(rollups=DEFAULT_ROLLUPS, full_nodes=1) as cluster:
        wallet = Wallet(cluster)
        trio.run(measure, cluster, wallet, 1)  # Lets the gossip mesh form.
        baseline, _ = trio.run(measure, cluster, wallet, options.seconds)
        print_result({"flood": "none", "p50_ms": baseline}, options.json)
        for name in options.floods:
            result = measure_flood(cluster, wallet, name, options.seconds, baseline)
            print_result(result, options.json)
            passed.append(result["passed"])
    return 0 if all(passed) else 1


def measure_flood(
    cluster: Devnet, wallet: Wallet, name: str, seconds: float, baseline: dict[str, float]
) -> dict[str, object]:
    result: dict[str, object] = {"flood": name}
    with flooding(cluster, name) as outcomes:
        target = psutil.Process(cluster.get_pid("val0"))
        target.cpu_percent()
        p50_ms, growth_mb = trio.run(measure, cluster, wallet, seconds)
        result["val0_cpu_pct"] = target.cpu_percent()
        if name == "squatting":
            cluster.add_full_node("late", find_free_addresses(1)[0].port)
            result["start_and_sync_seconds"] = round(cluster.wait_until_synced("late", ["val0"]), 1)
            cluster.kill("late")
    ratios = {node: round(p50_ms[node] / baseline[node], 2) for node in CLIENTS}
    passed = max(ratios.values()) <= MAX_RATIO and growth_mb < MAX_GROWTH_MB and outcomes.total() > 0
    return result | {
        "p50_ms": p50_ms,
        "ratio": ratios,
        "growth_mb": growth_mb,
        "attack": dict(outcomes),
        "passed": passed,
    }


async def measure(cluster: Devnet, wallet: Wallet, seconds: float) -> tuple[dict[str, float], float]:
    """Return each client's median time to a verified receipt in milliseconds, and the peak growth of a node in MB."""
    processes = [psutil.Process(cluster.get_pid(name)) for name in cluster.validators + cluster.full_nodes]
    rss = {process: [process.memory_info().rss] for process in processes}
    latencies: dict[str, list[float]] = {node: [] for node in CLIENTS}
    end = trio.current_time() + seconds

    async def send(node: str) -> None:
        async with Client(cluster.get_url(node), wallet.genesis) as client:
            while (started := trio.current_time()) < end:
                await client.send_and_wait(wallet.sign_transfer(CLIENTS[node]))
                latencies[node].append(trio.current_time() - started)
                for process, samples in rss.items():
                    samples.append(process.memory_info().rss)
                await trio.sleep(PAUSE_SECONDS)

    async with trio.open_nursery() as nursery:
        for node in CLIENTS:
            nursery.start_soon(send, node)
    growth = max(max(samples) - samples[0] for samples in rss.values())
    return {node: round(1000 * statistics.median(latencies[node]), 1) for node in CLIENTS}, round(growth / 1e6, 1)


@contextmanager
def flooding(cluster: Devnet, name: str) -> Iterator[Counter[str]]:
    """Run a flood during the `with` block. The counter then holds the attacker's outcomes."""
    context = multiprocessing.get_context("spawn")
    pipe, child_pipe = context.Pipe()
    key_file = Path(cluster.ready["accounts"][-1 - list(FLOODS).index(name)]["key_file"])
    arguments = (attack, name, cluster.get_home("full0"), cluster.get_url("val0"), key_file, child_pipe)
    process = context.Process(target=trio.run, args=arguments)
    process.start()
    child_pipe.close()
    outcomes: Counter[str] = Counter()
    try:
        pipe.recv()
        yield outcomes
        pipe.send("stop")
        outcomes.update(pipe.recv())
    finally:
        process.kill()
        process.join()


async def attack(name: str, full_node_home: Path, url: str, key_file: Path, pipe: Connection) -> None:
    home = read_home(full_node_home)
    attacker = Attacker(home.genesis, make_network_config(home).peers, url, Account(read_key(key_file)))
    senders, send = FLOODS[name]
    pipe.send("ready")
    async with trio.open_nursery() as nursery:
        for _ in range(senders):
            nursery.start_soon(send, attacker)
        await trio.lowlevel.wait_readable(pipe.fileno())
        pipe.send(attacker.outcomes)


if __name__ == "__main__":
    sys.exit(main())
