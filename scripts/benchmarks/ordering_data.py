"""Compare the rate at which this node and CometBFT order data and deliver it to a follower that verifies it.

    python -m scripts.benchmarks.ordering_data
    python -m scripts.benchmarks.ordering_data --networks 60000 tuned --rounds 3

Each run has a new network of four validators that sync their disks. One client sends transactions with 60 kB of random
entries to all four, and keeps 8 MB open. An entry counts once that client has read it back from the first validator,
and has verified it against the validators' signatures. The networks take turns, and each figure is the median of the
rounds.

A number in `--networks` is this node with the public profile and entries of that many bytes. Its client uses
`open_sender` and `follow_data`. The others are CometBFT without an application, which checks neither signatures nor
fees. It does not look into a transaction, so its figures hold for entries of every size. They need Go.

    stock   CometBFT's own JSON-RPC server and client, with settings for data.
    tuned   The binary server and client in `ledger/data-peer`. The mempool does not gossip, so each byte travels only
            in its block. This is the fastest tuning that we know.
"""

import argparse
import json
import os
import statistics
import sys
from collections.abc import Sequence
from contextlib import aclosing
from itertools import count
from typing import NamedTuple

import trio

from scripts.benchmarks.comet_networks import (
    VALIDATORS,
    Settings,
    build_tool,
    create_homes,
    describe_release,
    run_program,
    start_nodes,
)
from scripts.support.tables import Row, format_table, print_table
from sequencer.cli.output import print_diagnostic
from sequencer.protocol.errors import LocalError, find_cause
from sequencer.sdk import Account, BundleBuilder, Client, Completion, Status, open_sender, sign_bundle
from sequencer.sdk.sending.send_queue import CLOSED
from sequencer.testing import Devnet

NETWORKS = ("60000", "4000", "200", "tuned", "stock")
ROUNDS = 5
SECONDS = 6.0
WARM_UP_SECONDS = 4.0
"""This node's admission window needs some seconds to open."""
ROLLUP = "feed"
TRANSACTION_BYTES = 60_000
OPEN_TRANSACTIONS = 8_000_000 // TRANSACTION_BYTES
_POOL_BYTES = 32 << 20
"""The entries are slices of this much random data, so that the client spends no time on making them."""
_EXIT_SECONDS = 60


class Delivery(NamedTuple):
    """When a transaction was sent and when its entries were verified, in seconds since the start of the load."""

    sent: float
    verified: float


class Result(NamedTuple):
    """What one run has delivered after its warm-up."""

    megabytes_per_second: float
    median_ms: float


def start_devnet() -> Devnet:
    """Return the network that the benchmarks of data use, for a `with` block."""
    return Devnet(VALIDATORS, f"{ROLLUP}:data", time="real", strict=False)


def _run_sequencer(entry_bytes: int, seconds: float) -> list[Delivery]:
    with start_devnet() as devnet:
        try:
            return trio.run(_send_and_follow, list(map(devnet.get_url, devnet.nodes)), entry_bytes, seconds)
        except ExceptionGroup as group:
            raise find_cause(group) from None


def _check_completion(completion: Completion) -> None:
    if completion.status is not Status.COMMIT and completion.reason != CLOSED:
        raise LocalError(f"a bundle has failed: {completion}")


async def _send_and_follow(urls: list[str], entry_bytes: int, seconds: float) -> list[Delivery]:
    pool = os.urandom(_POOL_BYTES)
    window = trio.Semaphore(OPEN_TRANSACTIONS)
    sent_at: dict[bytes, float] = {}
    deliveries: list[Delivery] = []

    async def follow(height: int) -> None:
        async with aclosing(client.follow_data(ROLLUP, height)) as blocks:
            async for block in blocks:
                now = trio.current_time() - started
                for publication in block.publications:
                    deliveries.append(Delivery(sent_at.pop(publication.bundle_id), now))
                    window.release()

    async with Client(urls) as client:
        await client.fetch_genesis()
        payer = Account((await client.get_dev_accounts())[0].seed)
        height = (await client.get_account(payer)).height
        async with open_sender(client, _check_completion) as sender, trio.open_nursery() as nursery:
            started = trio.current_time()
            nursery.cancel_scope.deadline = started + seconds
            nursery.start_soon(follow, height + 1)
            for number in count():
                await window.acquire()
                now = trio.current_time() - started
                offset = number * TRANSACTION_BYTES % (_POOL_BYTES - TRANSACTION_BYTES)
                starts = range(offset, offset + TRANSACTION_BYTES, entry_bytes)
                entries = [pool[start : start + entry_bytes] for start in starts]
                sequence, nonce_key = divmod(number, len(urls))  # Each nonce key has its own validator.
                builder = BundleBuilder(client.genesis).add_data(ROLLUP, payer, entries)
                signed = sign_bundle(builder.build(payer, sequence, height, nonce_key=nonce_key), [payer])
                sent_at[signed.id] = now
                await sender.send(signed)
    return deliveries


def _make_comet_settings(*, is_stock: bool) -> Settings:
    return {
        "mempool": {"size": 100_000, "max_tx_bytes": 2 << 20, "broadcast": is_stock},
        # Without gossip, a leader may have nothing of its own. A slow machine must not cost it a round either.
        "consensus": {"create_empty_blocks": not is_stock, "timeout_propose": "30s"},
        "p2p": {"max_packet_msg_payload_size": 128 << 10},  # A part of a block then fits into one packet.
        "rpc": {"max_body_bytes": 8 << 20},
    }


def _run_comet(seconds: float, *, is_stock: bool) -> list[Delivery]:
    # With this option, Go reuses its pages without faults.
    program = ["env", "GODEBUG=madvdontneed=0", build_tool("data-peer")]
    settings = _make_comet_settings(is_stock=is_stock)
    with (
        create_homes() as homes,
        start_nodes(homes, lambda port: [*program, "node", f"--port={port}"], settings) as network,
    ):
        options = {
            "ports": ",".join(map(str, network.rpc_ports)),
            "genesis": homes[0] / "config" / "genesis.json",
            "bytes": TRANSACTION_BYTES,
            "window": OPEN_TRANSACTIONS,
            "seconds": seconds,
            "stock": is_stock,
        }
        arguments = [f"--{name}={value}" for name, value in options.items()]
        output = run_program(*program, "client", *arguments, seconds=seconds + _EXIT_SECONDS)
    return [Delivery(*times) for times in json.loads(output)]


def _measure(network: str, seconds: float) -> Result:
    """Run one network. The rate counts from one block to another, so that a large block cannot distort it."""
    duration = WARM_UP_SECONDS + seconds
    if network.isdigit():
        deliveries = _run_sequencer(int(network), duration)
    else:
        deliveries = _run_comet(duration, is_stock=network == "stock")
    start = max((delivery.verified for delivery in deliveries if delivery.verified <= WARM_UP_SECONDS), default=0)
    counted = [delivery for delivery in deliveries if delivery.verified > WARM_UP_SECONDS]
    if not counted:
        raise LocalError(f"the network {network} has delivered nothing after its warm-up; raise --seconds")
    rate = len(counted) * TRANSACTION_BYTES / 1e6 / (counted[-1].verified - start)
    return Result(rate, 1_000 * statistics.median(delivery.verified - delivery.sent for delivery in counted))


def compare_ordering(networks: Sequence[str] = NETWORKS, rounds: int = ROUNDS, seconds: float = SECONDS) -> str:
    """Return the table, or raise `SequencerError` if a program is missing or a transaction fails."""
    if not all(map(str.isdigit, networks)):
        build_tool("cometbft")  # A missing Go must not show only after the first runs.
    runs: dict[str, list[Result]] = {network: [] for network in networks}
    for _ in range(rounds):  # The machine's speed drifts, so the networks take turns.
        for network, results in runs.items():
            results.append(_measure(network, seconds))
            print_diagnostic(f"  {network}: {results[-1].megabytes_per_second:.1f} MB/s")
    return format_table([_summarize(network, results) for network, results in runs.items()])


def _summarize(network: str, results: Sequence[Result]) -> Row:
    rates = [result.megabytes_per_second for result in results]
    return {
        "Network": "This node" if network.isdigit() else f"{describe_release()}, {network}",
        "Entries": f"{int(network):,} bytes" if network.isdigit() else "Any",
        "MB per second": statistics.median(rates),
        "Lowest": min(rates),
        "Highest": max(rates),
        "p50 in ms": round(statistics.median(result.median_ms for result in results)),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--networks", choices=NETWORKS, nargs="+", default=NETWORKS)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--seconds", type=float, default=SECONDS, help="the duration of each load after its warm-up")
    return print_table(lambda: compare_ordering(**vars(parser.parse_args())))


if __name__ == "__main__":
    sys.exit(main())
