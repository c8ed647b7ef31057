"""Measure how 100 block subscribers on one validator, one of which never reads, change the median latency.

Short phases with and without subscribers alternate, so that other load on the machine affects both alike. The script
exits with 1 if the median changes by 20 % or more, or if a subscriber that reads is disconnected. It needs Linux, where
all of 127.0.0.0/8 is local.
"""

from __future__ import annotations

import argparse
import selectors
import socket
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from urllib.parse import urlsplit

from wsproto import ConnectionType, WSConnection, events

from sequencer.api.stream import BLOCKS_PATH
from sequencer.cli.output import print_result
from sequencer.sdk import SyncClient
from sequencer.testing.bench.network import bench_network
from sequencer.testing.load.generator import Phase
from sequencer.testing.load.tracker import LoadReport

MAX_CHANGE_PCT = 20


def connect(url: str, number: int, start: int, is_stalled: bool = False) -> socket.socket:
    """Subscribe from an address of its own, because a node limits the streams per address."""
    address, connection = urlsplit(url), socket.socket()
    connection.settimeout(10)
    if is_stalled:  # Small segments and buffers make the node's writes block soon.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 256)
    connection.bind((f"127.0.1.{number + 1}", 0))
    connection.connect((address.hostname, address.port))
    request = events.Request(address.netloc, f"{BLOCKS_PATH}?from={start}")
    connection.sendall(WSConnection(ConnectionType.CLIENT).send(request))
    if (status := connection.recv(12)) != b"HTTP/1.1 101":
        sys.exit(f"subscriber {number} was refused: {status!r}")
    return connection


@contextmanager
def subscribe(url: str, count: int, received: list[int]) -> Iterator[None]:
    """Keep `count` subscriptions open, and append the number of bytes that each one that reads has received."""
    with SyncClient(url) as client:
        start = client.get_status().certified_height + 1
    stop = threading.Event()
    with ExitStack() as stack:
        stack.enter_context(connect(url, 0, 1, is_stalled=True))
        selector = stack.enter_context(selectors.DefaultSelector())
        readers = [stack.enter_context(connect(url, number, start)) for number in range(1, count)]
        sizes = [0] * len(readers)
        for index, reader in enumerate(readers):
            selector.register(reader, selectors.EVENT_READ, index)

        def discard() -> None:
            # Real subscribers would verify blocks on their own machines, so these do not decode them.
            while not stop.is_set():
                for key, _ in selector.select(0.1):
                    if not (data := readers[key.data].recv(1 << 16)):
                        raise ConnectionError("the node disconnected a subscriber that was reading")
                    sizes[key.data] += len(data)

        reading = stack.enter_context(ThreadPoolExecutor(1)).submit(discard)
        stack.callback(stop.set)
        yield
    reading.result()
    received.extend(sizes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--subscribers", type=int, default=100, choices=range(2, 121), metavar="2..120")
    parser.add_argument("--rate", type=float, default=200)
    parser.add_argument("--seconds", type=float, default=3, help="The duration of each phase.")
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--validators", type=int, default=4)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()

    phase = Phase(options.rate, options.seconds)
    totals = {state: LoadReport(phase.rate, phase.seconds) for state in (False, True)}
    medians: dict[bool, list[float | None]] = {False: [], True: []}
    received: list[int] = []
    incomplete = 0
    with bench_network(accounts=1_000, validators=options.validators) as network:
        network.run(phase)  # This warms up the nodes and gives the stalled subscriber a backlog.
        for number in range(options.rounds):
            for is_subscribed in (False, True) if number % 2 else (True, False):
                with subscribe(network.nodes[0].rpc, options.subscribers, received) if is_subscribed else nullcontext():
                    load = network.run(phase).load
                totals[is_subscribed].latencies_ms += load.latencies_ms
                medians[is_subscribed].append(load.get_latency_ms(50))
                incomplete += load.sent - load.final
    without, with_subscribers = (totals[state].get_latency_ms(50) for state in (False, True))
    if not without or not with_subscribers:
        sys.exit("no transaction became final")
    change_pct = round(100 * (with_subscribers / without - 1), 1)
    result = {
        "p50_ms_without": without,
        "p50_ms_with": with_subscribers,
        "change_pct": change_pct,
        "phases_without": medians[False],
        "phases_with": medians[True],
        "not_final": incomplete,
        "min_bytes_per_subscriber": min(received),
        "max_bytes_per_subscriber": max(received),
    }
    print_result(result, options.json)
    sys.exit(abs(change_pct) >= MAX_CHANGE_PCT or incomplete > 0)


if __name__ == "__main__":
    main()
