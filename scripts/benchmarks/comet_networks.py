"""Start validators of CometBFT on the loopback network. They are tuned for latency, and sync their blocks.

Go builds the stock program and those in `ledger/` on first use, in the version that `ledger/go.mod` names.
"""

import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, TypeAlias

import tomlkit

from sequencer.node.extensions.execution_clients.process import ChildProcess
from sequencer.protocol.errors import LocalError
from sequencer.testing.devnet.ports import HOST, find_free_addresses
from sequencer.testing.devnet.temporary import temporary_directory
from sequencer.testing.rpc import CallError, call

VALIDATORS = 4
Settings: TypeAlias = Mapping[str, Mapping[str, object]]
"""Values of `config.toml`, by section and name."""
SETTINGS: Settings = {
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
        "allow_duplicate_ip": True,
        "addr_book_strict": False,
    },
    "mempool": {"recheck": False},
    "rpc": {
        "max_subscription_clients": 1_000,  # Each waiting call of `broadcast_tx_commit` is a subscriber.
        "timeout_broadcast_tx_commit": "60s",
        "pprof_laddr": "",
    },
    "storage": {"discard_abci_responses": True},
    "tx_index": {"indexer": "null"},
}
"""The defaults suit a public network and wait a second after each block, which would hide its speed."""
_GO_MODULE = Path(__file__).with_name("ledger")
_BUILD_SECONDS = 1_800
_COMMAND_SECONDS = 60
_STOP_SECONDS = 10


@dataclass(frozen=True, slots=True)
class CometNetwork:
    """Running validators."""

    rpc_ports: list[int]
    """The next port after each is that of its peers, and the one after that is free for its application."""
    pids: list[int]


@cache
def build_tool(name: str) -> str:
    """Return the path of `cometbft`, `sequencer-ledger` or `data-peer` in Go's cache, or raise `LocalError`."""
    if shutil.which("go") is None:
        raise LocalError(f"go is not on PATH; install Go 1.27, which builds {name}")
    return run_program("go", "tool", "-C", _GO_MODULE, "-n", name, seconds=_BUILD_SECONDS).strip()


@cache
def describe_release() -> str:
    """Return a name such as `CometBFT 0.40.1`. That release's nodes still call themselves 0.39.0."""
    version = run_program("go", "list", "-C", _GO_MODULE, "-m", "-f", "{{.Version}}", "github.com/cometbft/cometbft")
    return f"CometBFT {version.strip().removeprefix('v')}"


def run_program(*command: str | Path, seconds: float = _COMMAND_SECONDS) -> str:
    """Return the output of a command, or raise `LocalError` if it fails."""
    result = subprocess.run(command, capture_output=True, text=True, timeout=seconds, check=False)
    if result.returncode:
        raise LocalError(f"`{Path(command[0]).name} {command[1]}` has failed: {result.stderr.strip()[-1_000:]}")
    return result.stdout


@contextmanager
def create_homes() -> Iterator[list[Path]]:
    """Create the homes of a new network in a temporary directory."""
    with temporary_directory() as directory:
        run_program(build_tool("cometbft"), "testnet", "--v", str(VALIDATORS), "--o", directory, "--home", directory)
        yield [directory / f"node{index}" for index in range(VALIDATORS)]


@contextmanager
def start_nodes(
    homes: Sequence[Path], make_command: Callable[[int], list[str]], overrides: Settings | None = None
) -> Iterator[CometNetwork]:
    """Start fully connected nodes, or raise `LocalError`. `make_command` gets the port for a node's application."""
    ports = [address.port for address in find_free_addresses(len(homes), 3)]
    with ExitStack() as stack:
        peers: list[str] = []
        pids = []
        for home, port in zip(homes, ports, strict=True):
            _configure(home, port, peers, overrides or {})
            node = ChildProcess([*make_command(port + 2), "--home", str(home)], _STOP_SECONDS)
            stack.callback(node.stop)
            pids.append(node.process.pid)
            peers.append(f"{_wait_for_height(node, port, 0)['id']}@{HOST}:{port + 1}")
        _wait_for_height(node, port, 1)
        yield CometNetwork(ports, pids)


def _configure(home: Path, port: int, peers: Sequence[str], overrides: Settings) -> None:
    path = home / "config" / "config.toml"
    config: Any = tomlkit.parse(path.read_text())
    for section, values in (*SETTINGS.items(), *overrides.items()):
        config[section].update(values)
    config["rpc"].update(laddr=f"tcp://{HOST}:{port}")
    config["p2p"].update(laddr=f"tcp://{HOST}:{port + 1}", persistent_peers=",".join(peers))
    path.write_text(tomlkit.dumps(config))


def _wait_for_height(node: ChildProcess, port: int, height: int) -> Any:
    """Return the node's description of itself once it has reached the height."""
    deadline = time.monotonic() + _COMMAND_SECONDS
    while node.process.poll() is None and time.monotonic() < deadline:
        with suppress(CallError):
            status = call(f"http://{HOST}:{port}", "status")
            if int(status["sync_info"]["latest_block_height"]) >= height:
                return status["node_info"]
        time.sleep(0.1)
    raise LocalError(f"CometBFT did not reach height {height}: {node.stop()[-500:].decode(errors='replace')}")
