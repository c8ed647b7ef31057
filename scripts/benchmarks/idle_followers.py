"""Measure what a real validator spends on the connections of many idle executors.

    uv run python -m scripts.benchmarks.idle_followers [--executors 0 63 255]

Hundreds of executors need as many cores. One process therefore stands in for all of them: it connects with each one's
identity over libp2p, joins the gossip and requests blocks as an idle executor does. It executes and signs nothing, so
the figures exclude the root certificates that `many_rollups` models.
"""

from __future__ import annotations

import argparse
import multiprocessing
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path

import trio

from p2p.libp2p_network import Libp2pNetwork
from p2p.network import EventHandler, GossipArrived, MessageArrived, NetworkEvent, OpenPeerUp, ValidationResult
from scripts.benchmarks.tables import Row, format_table
from sequencer.node.home.home import Home, read_home
from sequencer.node.home.identity import make_network_config
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.peer_messages import (
    MAX_SYNC_BLOCKS,
    SyncRequest,
    SyncResponse,
    decode_open_message,
    encode_message,
)
from sequencer.testing.bench.network import bench_network
from sequencer.testing.load.generator import Phase

RATE = 20
ACCOUNTS = 1_000
CONNECT_SECONDS = 300


class IdleFollower(EventHandler):
    """Requests one range of blocks after another for an executor's home."""

    def __init__(self, home: Home) -> None:
        self.network = Libp2pNetwork(make_network_config(home))
        self.has_block = trio.Event()
        self.height = 0
        self._rollup = home.genesis.get_rollup_by_name(home.config.executor.rollup).id

    def on_event(self, event: NetworkEvent) -> None:
        if isinstance(event, OpenPeerUp):
            self._request(event.name)
        elif isinstance(event, MessageArrived):
            message = decode_open_message(event.payload)
            if isinstance(message, SyncResponse):
                self.height = message.newest
                self.has_block.set()
                self._request(event.name)

    async def on_gossip(self, event: GossipArrived) -> ValidationResult:
        return ValidationResult.IGNORE

    def _request(self, peer: str) -> None:
        self.network.send(peer, "open", encode_message(SyncRequest(self.height + 1, MAX_SYNC_BLOCKS, self._rollup)))


async def follow(homes: list[Path], pipe: Connection) -> None:
    """Connect for each home and say so on `pipe`. When asked, send the heights of all followers."""
    followers = [IdleFollower(read_home(home)) for home in homes]
    async with trio.open_nursery() as nursery:
        for follower in followers:
            await nursery.start(follower.network.run, follower)
            await follower.has_block.wait()
        pipe.send("ready")
        await trio.lowlevel.wait_readable(pipe.fileno())
        pipe.send([follower.height for follower in followers])


@contextmanager
def run_followers(homes: list[Path]) -> Iterator[Connection]:
    """Run `follow` in another process, and yield its pipe once all followers are connected."""
    context = multiprocessing.get_context("spawn")
    pipe, child_pipe = context.Pipe()
    process = context.Process(target=trio.run, args=(follow, homes, child_pipe))
    process.start()
    child_pipe.close()
    try:
        if not pipe.poll(CONNECT_SECONDS):
            raise LocalError(f"the followers did not connect in {CONNECT_SECONDS} s; try fewer --executors")
        pipe.recv()
        yield pipe
    finally:
        process.kill()
        process.join()


def measure(executors: int, seconds: float) -> Row:
    """Send transfers to one validator that serves this many idle executors, each of another rollup."""
    with bench_network("transfer", ACCOUNTS, 1, idle_executors=executors, runs_idle_executors=False) as network:
        directory = network.nodes[0].home.parent
        homes = [directory / seat.name for rollup in network.genesis.rollups for seat in rollup.executors]
        with run_followers(homes) as pipe:
            network.run(Phase(RATE, 1))
            fields = network.run(Phase(RATE, seconds)).to_json()
            pipe.send("report")
            lags = [network.generator.tracker.height - height for height in pipe.recv()]
    return {
        "Idle executors": executors,
        "CPU per transfer in V": fields["cpu_v_per_tx"],
        "p50 in ms": fields["p50_ms"],
        "Greatest lag in blocks": max([0, *lags]),
        "Memory in MB": fields["rss_mb"],
        "V in µs": fields["verify_us"],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--executors", type=int, nargs="+", default=(0, 63, 255), metavar="N")
    parser.add_argument("--seconds", type=float, default=10, help="duration of each run")
    options = parser.parse_args()
    print(format_table([measure(count, options.seconds) for count in options.executors]))


if __name__ == "__main__":
    main()
