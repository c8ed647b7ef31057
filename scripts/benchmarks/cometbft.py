"""Send the data workload to a network of CometBFT 0.38, which must be on PATH. `report` compares this node with it.

Both get the same schedule and the same entries in each transaction, sync their disks, and share the machine with the
client. CometBFT runs its `noop` application without an index, and so checks neither signatures nor fees. Its latency
ends when the client has read the first validator's block as JSON, without verifying a certificate.
"""

import json
import os
import shutil
import statistics
import subprocess
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import psutil
import tomlkit
import trio
from wsproto import ConnectionType, WSConnection, events

from scripts.benchmarks.anvil_baseline import read_cpu_seconds
from sequencer.api.websocket import WebSocket
from sequencer.node.extensions.execution_clients.process import ChildProcess
from sequencer.protocol.errors import LocalError
from sequencer.testing.bench.network import SAMPLE_SECONDS, VERIFICATIONS_PER_SAMPLE, BenchReport, measure_verify_us
from sequencer.testing.bench.workloads import ENTRY_BYTES, MAX_ENTRIES_PER_TX
from sequencer.testing.devnet.ports import HOST, find_free_addresses
from sequencer.testing.devnet.temporary import temporary_directory
from sequencer.testing.load.generator import CONNECT_SECONDS, FINAL_SECONDS, Phase
from sequencer.testing.load.tracker import LoadReport
from sequencer.testing.rpc import CallError, call

INSTALL = "go install github.com/cometbft/cometbft/cmd/cometbft@v0.38.21"
SETTINGS: dict[str, dict[str, object]] = {
    "consensus": {
        "timeout_commit": "0s",
        "skip_timeout_commit": True,
        "create_empty_blocks": False,
        "peer_gossip_sleep_duration": "5ms",
    },
    "p2p": {
        "flush_throttle_timeout": "1ms",
        "send_rate": 10**9,
        "recv_rate": 10**9,
        "max_packet_msg_payload_size": 65_536,
        "pex": False,
    },
    "mempool": {"recheck": False},
    "rpc": {"max_subscription_clients": 1_000},  # Each waiting call of `broadcast_tx_commit` is a subscriber.
    "tx_index": {"indexer": "null"},
}
"""The defaults suit a public network and wait a second after each block, which would hide its speed."""
_START_SECONDS = 60
_STOP_SECONDS = 10


@dataclass(frozen=True, slots=True)
class CometNetwork:
    """Running validators."""

    version: str
    rpc_ports: list[int]
    pids: list[int]

    def run(self, phase: Phase) -> BenchReport:
        """Send the entries of a phase to the validators in turn, and wait for their blocks."""
        return trio.run(self._measure, phase)

    async def _measure(self, phase: Phase) -> BenchReport:
        report = LoadReport(phase.rate, phase.seconds, trio.current_time() + CONNECT_SECONDS)
        weight = min(phase.max_tx_weight, MAX_ENTRIES_PER_TX)
        transactions = [b64encode(os.urandom(weight * ENTRY_BYTES)).decode() for _ in range(phase.count // weight)]
        due_at = {
            transaction: report.started_at + number * weight / phase.rate
            for number, transaction in enumerate(transactions)
        }
        verify_us = []
        rss_mb = []

        async def sample() -> None:
            while True:
                verify_us.append(measure_verify_us(VERIFICATIONS_PER_SAMPLE))
                rss_mb.append(max(psutil.Process(pid).memory_info().rss for pid in self.pids) / 1e6)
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
            blocks, *sockets = [await _connect(stack, port) for port in (self.rpc_ports[0], *self.rpc_ports)]
            await _request(blocks, "subscribe", query="tm.event='NewBlock'")
            for socket in (blocks, *sockets):
                nursery.start_soon(receive, socket)
            nursery.start_soon(sample)
            cpu = statistics.fmean(map(read_cpu_seconds, self.pids))
            client_cpu = time.process_time()
            for number, transaction in enumerate(transactions):
                await trio.sleep_until(due_at[transaction])
                await _request(sockets[number % len(sockets)], "broadcast_tx_async", tx=transaction)
                report.sent += weight
            deadline = trio.current_time() + FINAL_SECONDS
            while report.unknown and trio.current_time() < deadline:  # noqa: ASYNC110
                await trio.sleep(0.01)
            cpu = statistics.fmean(map(read_cpu_seconds, self.pids)) - cpu
            nursery.cancel_scope.cancel()
        return BenchReport([report], cpu, time.process_time() - client_cpu, verify_us, max(rss_mb))


@contextmanager
def comet_network(validators: int = 4) -> Iterator[CometNetwork]:
    """Start a fully connected network in a temporary directory, or raise `LocalError`."""
    if shutil.which("cometbft") is None:
        raise LocalError(f"cometbft is not on PATH; install it with `{INSTALL}`")
    ports = [address.port for address in find_free_addresses(validators, 2)]
    with temporary_directory() as directory, ExitStack() as stack:
        _run_command("testnet", "--v", str(validators), "--o", str(directory), "--home", str(directory))
        peers: list[str] = []
        pids = []
        for index, port in enumerate(ports):
            home = directory / f"node{index}"
            path = home / "config" / "config.toml"
            config: Any = tomlkit.parse(path.read_text())
            for section, values in SETTINGS.items():
                config[section].update(values)
            config.update(proxy_app="noop", log_level="none")
            config["rpc"].update(laddr=f"tcp://{HOST}:{port}")
            config["p2p"].update(laddr=f"tcp://{HOST}:{port + 1}", persistent_peers=",".join(peers))
            path.write_text(tomlkit.dumps(config))
            node = ChildProcess(["cometbft", "start", "--home", str(home)], _STOP_SECONDS)
            stack.callback(node.stop)
            pids.append(node.process.pid)
            peers.append(f"{_wait_for_height(node, port, 0)['id']}@{HOST}:{port + 1}")
        yield CometNetwork(_wait_for_height(node, port, 1)["version"], ports, pids)


def _run_command(*arguments: str) -> None:
    result = subprocess.run(["cometbft", *arguments], capture_output=True, text=True, timeout=60, check=False)
    if result.returncode:
        raise LocalError(f"`cometbft {arguments[0]}` failed: {result.stderr.strip()}")


def _wait_for_height(node: ChildProcess, port: int, height: int) -> Any:
    """Return the node's description of itself once it has reached the height."""
    deadline = time.monotonic() + _START_SECONDS
    while node.process.poll() is None and time.monotonic() < deadline:
        with suppress(CallError):
            status = call(f"http://{HOST}:{port}", "status")
            if int(status["sync_info"]["latest_block_height"]) >= height:
                return status["node_info"]
        time.sleep(0.1)
    raise LocalError(f"CometBFT did not reach height {height}: {node.stop()[-500:].decode(errors='replace')}")


async def _connect(stack: AsyncExitStack, port: int) -> WebSocket:
    stream = await stack.enter_async_context(await trio.open_tcp_stream(HOST, port))
    socket = WebSocket(stream, WSConnection(ConnectionType.CLIENT), 64 << 20)
    await socket.send_event(events.Request(f"{HOST}:{port}", "/websocket"))
    await socket.receive_event()
    return socket


async def _request(socket: WebSocket, method: str, **parameters: str) -> None:
    await socket.send(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}))
