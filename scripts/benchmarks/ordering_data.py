"""Send the data workload to a network of CometBFT. `report` compares this node with it.

Both get the same schedule and the same entries in each transaction, sync their disks, and share the machine with the
client. CometBFT runs its `noop` application without an index, and so checks neither signatures nor fees. Its latency
ends when the client has read the first validator's block as JSON, without verifying a certificate.
"""

import json
import os
import statistics
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager

import psutil
import trio
from wsproto import ConnectionType, WSConnection, events

from scripts.benchmarks.anvil_baseline import read_cpu_seconds
from scripts.benchmarks.comet_networks import CometNetwork, build_tool, create_homes, start_nodes
from sequencer.api.websocket import WebSocket
from sequencer.testing.bench.network import SAMPLE_SECONDS, VERIFICATIONS_PER_SAMPLE, BenchReport, measure_verify_us
from sequencer.testing.bench.workloads import ENTRY_BYTES, MAX_ENTRIES_PER_TX
from sequencer.testing.devnet.ports import HOST
from sequencer.testing.load.generator import CONNECT_SECONDS, FINAL_SECONDS, Phase
from sequencer.testing.load.tracker import LoadReport


def send_entries(network: CometNetwork, phase: Phase) -> BenchReport:
    """Send the entries of a phase to the validators in turn, and wait for their blocks."""
    return trio.run(_measure, network, phase)


async def _measure(network: CometNetwork, phase: Phase) -> BenchReport:
    report = LoadReport(phase.rate, phase.seconds, trio.current_time() + CONNECT_SECONDS)
    weight = min(phase.max_tx_weight, MAX_ENTRIES_PER_TX)
    transactions = [b64encode(os.urandom(weight * ENTRY_BYTES)).decode() for _ in range(phase.count // weight)]
    due_at = {
        transaction: report.started_at + number * weight / phase.rate for number, transaction in enumerate(transactions)
    }
    verify_us = []
    rss_mb = []

    async def sample() -> None:
        while True:
            verify_us.append(measure_verify_us(VERIFICATIONS_PER_SAMPLE))
            rss_mb.append(max(psutil.Process(pid).memory_info().rss for pid in network.pids) / 1e6)
            await trio.sleep(SAMPLE_SECONDS)

    async def receive(socket: WebSocket) -> None:
        while True:
            message = json.loads(await socket.receive(is_text_allowed=True))
            now = trio.current_time()
            if "error" in message or message["result"].get("code"):
                report.rejections["REJECTED"] += weight
            elif "query" in message["result"]:
                for included in due_at.keys() & message["result"]["data"]["value"]["block"]["data"]["txs"]:
                    report.latencies_ms[round(1_000 * (now - due_at.pop(included)), 1)] += weight
                    report.final += weight
                    report.samples += 1
                    report.final_in_time += weight * (now <= report.started_at + phase.seconds)

    async with AsyncExitStack() as stack, trio.open_nursery() as nursery:
        blocks, *sockets = [await _connect(stack, port) for port in (network.rpc_ports[0], *network.rpc_ports)]
        await _request(blocks, "subscribe", query="tm.event='NewBlock'")
        for socket in (blocks, *sockets):
            nursery.start_soon(receive, socket)
        nursery.start_soon(sample)
        cpu = statistics.fmean(map(read_cpu_seconds, network.pids))
        client_cpu = time.process_time()
        for number, transaction in enumerate(transactions):
            await trio.sleep_until(due_at[transaction])
            await _request(sockets[number % len(sockets)], "broadcast_tx_async", tx=transaction)
            report.sent += weight
        deadline = trio.current_time() + FINAL_SECONDS
        while report.unknown and trio.current_time() < deadline:  # noqa: ASYNC110
            await trio.sleep(0.01)
        cpu = statistics.fmean(map(read_cpu_seconds, network.pids)) - cpu
        nursery.cancel_scope.cancel()
    return BenchReport([report], cpu, time.process_time() - client_cpu, verify_us, max(rss_mb))


@contextmanager
def start_ordering() -> Iterator[CometNetwork]:
    """Start a network without an application, or raise `LocalError`."""
    command = [build_tool("cometbft"), "start", "--proxy_app", "noop", "--log_level", "none"]
    with create_homes() as homes, start_nodes(homes, lambda _: command) as network:
        yield network


async def _connect(stack: AsyncExitStack, port: int) -> WebSocket:
    stream = await stack.enter_async_context(await trio.open_tcp_stream(HOST, port))
    socket = WebSocket(stream, WSConnection(ConnectionType.CLIENT), 64 << 20)
    await socket.send_event(events.Request(f"{HOST}:{port}", "/websocket"))
    await socket.receive_event()
    return socket


async def _request(socket: WebSocket, method: str, **parameters: str) -> None:
    await socket.send(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}))
