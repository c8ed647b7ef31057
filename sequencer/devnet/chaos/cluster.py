"""Run `sequencer devnet` as a subprocess, and query, kill and restart its nodes.

Fault-injection scenarios address nodes by name, such as "val0". A node's home is the directory with its keys, settings
and data. This module sends JSON-RPC with the standard library, so that a bug in the SDK cannot hide a bug in the node.
It requires Linux.

Executors are dedicated nodes that run an external rollup in place of the validators. A commitment holds the Merkle
roots that result from executing a block.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

MAX_READY_SECONDS = 60.0
MAX_STOP_SECONDS = 15.0
"""The time that a process has to exit after SIGINT before it is killed."""


class Cluster:
    """A context manager that starts a devnet in a temporary directory, and stops all its processes on exit."""

    def __init__(self, *arguments: str) -> None:
        """Pass `arguments` to `sequencer devnet`."""
        self._temporary = tempfile.TemporaryDirectory(prefix="sequencer-chaos-")
        self.directory = Path(self._temporary.name)
        self._arguments = arguments
        self._devnet: subprocess.Popen[bytes] | None = None
        self._restarted: dict[str, subprocess.Popen[bytes]] = {}
        self._added: list[dict[str, Any]] = []
        self.ready: dict[str, Any] = {}
        """The devnet's ready file, which lists its nodes, rollups and accounts."""

    def __enter__(self) -> Cluster:
        try:
            self._start()
        except BaseException:
            self._stop()
            raise
        return self

    def __exit__(self, error_type: type[BaseException] | None, *exc_info: object) -> None:
        """Raise `RuntimeError` if the devnet does not shut down cleanly, unless the block has already failed."""
        status = self._stop()
        if status and error_type is None:
            raise RuntimeError(f"the devnet exited with status {status}")

    @property
    def validators(self) -> list[str]:
        """The names of the validators, in committee order."""
        return [node["name"] for node in self.ready["validators"]]

    @property
    def full_nodes(self) -> list[str]:
        """The names of the full nodes that the devnet started."""
        return [node["name"] for node in self.ready["full_nodes"]]

    @property
    def executors(self) -> list[str]:
        """The names of the nodes that execute external rollups."""
        return [node["name"] for node in self.ready["executors"]]

    def get_node(self, name: str) -> dict[str, Any]:
        """Return a node's entry in the ready file. A node added later has only `name`, `rpc` and `home`."""
        nodes = (*self.ready["validators"], *self.ready["executors"], *self.ready["full_nodes"], *self._added)
        return dict(next(node for node in nodes if node["name"] == name))

    def get_url(self, name: str) -> str:
        """Return the RPC URL of a node."""
        return str(self.get_node(name)["rpc"])

    def get_home(self, name: str) -> Path:
        return Path(self.get_node(name)["home"])

    def get_pid(self, name: str) -> int:
        """Return the id of the node's current process."""
        process = self._restarted.get(name)
        return process.pid if process is not None else int(self.get_node(name)["pid"])

    def call(self, name: str, method: str, max_seconds: float = 5.0, **parameters: object) -> Any:
        """Return the result of one JSON-RPC call. Errors are those of `call_many`."""
        return self.call_many(name, method, [parameters], max_seconds)[0]

    def call_many(
        self, name: str, method: str, parameters: Sequence[Mapping[str, object]], max_seconds: float = 5.0
    ) -> list[Any]:
        """Call a method up to 100 times in one JSON-RPC batch, and return the results in order.

        Raises:
            OSError: The node did not respond.
            RuntimeError: A call returned an error.
        """
        calls = [
            {"jsonrpc": "2.0", "id": number, "method": method, "params": params}
            for number, params in enumerate(parameters)
        ]
        replies = self._post(name, calls, max_seconds)
        for reply in replies:
            if "error" in reply:
                raise RuntimeError(f"{method} on {name}: {reply['error']}")
        return [reply["result"] for reply in sorted(replies, key=lambda reply: int(reply["id"]))]

    def _post(self, name: str, calls: list[dict[str, object]], max_seconds: float) -> list[dict[str, Any]]:
        body = json.dumps(calls).encode()
        request = urllib.request.Request(self.get_url(name), body, {"content-type": "application/json"}, method="POST")
        try:
            with urllib.request.urlopen(request, timeout=max_seconds) as response:
                replies = json.load(response)
        except urllib.error.HTTPError as error:
            replies = json.load(error)
        except (http.client.HTTPException, json.JSONDecodeError) as error:
            raise ConnectionError(f"incomplete response from {name}: {error}") from error
        return replies if isinstance(replies, list) else [replies]

    def get_metrics(self, name: str) -> dict[str, float]:
        """Return a node's Prometheus samples, keyed as `metric{label="value"}`."""
        with urllib.request.urlopen(f"{self.get_url(name)}/metrics", timeout=5.0) as response:
            lines = response.read().decode().splitlines()
        samples = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
        return {key: float(value) for key, value in samples}

    def read_bans(self, name: str) -> dict[str, str]:
        """Return the peers that a node has banned, with the reasons from its event log."""
        lines = (self.get_home(name) / "events.jsonl").read_text().split("\n")[:-1]  # The last may be incomplete.
        return {entry["peer"]: entry["reason"] for entry in map(json.loads, lines) if entry["event"] == "peer_banned"}

    def get_output_path(self, name: str) -> Path:
        """Return the file that receives the stdout and stderr of a restarted or added node."""
        return self.directory / f"{name}.log"

    def get_height(self, name: str) -> int:
        """Return the height of the last block that the node executed."""
        return int(self.call(name, "seq_status")["height"])

    def get_commitment(self, name: str, height: int) -> str:
        """Return the digest that commits to the node's execution results at a height."""
        return str(self.call(name, "seq_getBlock", height=height)["commitment"]["digest"])

    def is_responding(self, name: str) -> bool:
        try:
            self.call(name, "seq_status", max_seconds=1.0)
        except OSError:
            return False
        return True

    def is_synced(self, name: str, others: Sequence[str], max_lag: int = 3) -> bool:
        """Return whether a node is at most `max_lag` blocks behind `others` and has the same commitment."""
        if not self.is_responding(name):
            return False
        heights = {node: self.get_height(node) for node in (name, *others)}
        if heights[name] + max_lag < max(heights.values()):
            return False
        return len({self.get_commitment(node, min(heights.values())) for node in heights}) == 1

    def wait_until_synced(self, name: str, others: Sequence[str], max_seconds: float = 30.0) -> float:
        """Wait until `is_synced` holds, and return the elapsed seconds."""
        return wait_until(lambda: self.is_synced(name, others), max_seconds, f"{name} to catch up")

    def wait_for_height(self, names: Sequence[str], height: int, max_seconds: float = 60.0) -> float:
        """Wait until all the named nodes have reached a height, and return the elapsed seconds."""
        return wait_until(lambda: min(map(self.get_height, names)) >= height, max_seconds, f"height {height}")

    def get_blocks(self, name: str, first: int, end: int) -> list[dict[str, Any]]:
        """Return the node's blocks from height `first` up to but excluding `end`."""
        blocks: list[dict[str, Any]] = []
        while first < end:
            response = self.call(name, "seq_getBlocks", **{"from": first, "until": min(end, first + 100)})
            if not response["blocks"]:
                raise RuntimeError(f"{name} has no block {first}")
            blocks += response["blocks"]
            first = response["next"]
        return blocks

    def describe(self, name: str) -> str:
        """Summarize the node's status, or its last output if it does not respond."""
        if self.is_responding(name):
            status = self.call(name, "seq_status")
            return f"{name}: " + ", ".join(
                f"{key} {status[key]}" for key in ("role", "view", "height", "peers", "alarm")
            )
        log = self.get_output_path(name)
        lines = log.read_text(errors="replace").strip().splitlines()[-3:] if log.exists() else []
        return f"{name} does not respond: {' | '.join(lines)}"

    def kill(self, name: str) -> None:
        """Kill a running node with SIGKILL and wait for it to exit."""
        pid = self.get_pid(name)
        os.kill(pid, signal.SIGKILL)
        if name in self._restarted:
            self._restarted.pop(name).wait(MAX_STOP_SECONDS)
        else:
            wait_until(lambda: not _is_running(pid), MAX_STOP_SECONDS, f"{name} to exit")

    @contextlib.contextmanager
    def paused(self, names: Sequence[str]) -> Iterator[None]:
        """Suspend nodes with SIGSTOP during the `with` block. Their connections stay open."""
        with contextlib.ExitStack() as stack:
            for pid in map(self.get_pid, names):
                os.kill(pid, signal.SIGSTOP)
                stack.callback(os.kill, pid, signal.SIGCONT)
            yield

    def restart(self, name: str, prefix: Sequence[str] = ()) -> subprocess.Popen[bytes]:
        """Start a killed node without waiting for it. `prefix` is a wrapper command, such as `strace`."""
        log = self.get_output_path(name).open("ab")
        command = [*prefix, sys.executable, "-m", "sequencer", "node", "--home", str(self.get_home(name))]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        log.close()
        self._restarted[name] = process
        return process

    def add_full_node(self, name: str, port: int) -> None:
        """Create and start a full node that has only the genesis. It serves RPC on `port`."""
        home = self.directory / name
        command = [sys.executable, "-m", "sequencer", "init", "--full-node", "--genesis", str(self.ready["genesis"])]
        command += ["--home", str(home), "--name", name, "--rpc", f"127.0.0.1:{port}"]
        subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=True)
        self._added.append({"name": name, "rpc": f"http://127.0.0.1:{port}", "home": str(home)})
        self.restart(name)

    def change_setting(self, name: str, setting: str, value: object) -> None:
        """Change a setting such as `log.level` in a node's `config.toml`. It takes effect at the next start."""
        from sequencer.node.home import change_setting  # The audits that use this module must not load node code.

        change_setting(self.get_home(name), setting, json.dumps(value))

    def _start(self) -> None:
        ready_file = self.directory / "ready.json"
        log = (self.directory / "devnet.log").open("wb")
        command = [sys.executable, "-m", "sequencer", "devnet", "--port", "0"]
        command += ["--home", str(self.directory / "home"), "--ready-file", str(ready_file), *self._arguments]
        self._devnet = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
        log.close()
        wait_until(lambda: ready_file.exists() or self._has_exited(), MAX_READY_SECONDS, "the devnet to start")
        if not ready_file.exists():
            raise RuntimeError(f"the devnet did not start:\n{(self.directory / 'devnet.log').read_text()[-2000:]}")
        self.ready = json.loads(ready_file.read_text())

    def _has_exited(self) -> bool:
        return self._devnet is not None and self._devnet.poll() is not None

    def _stop(self) -> int:
        for process in self._restarted.values():
            _terminate(process)
        status = 0 if self._devnet is None else _terminate(self._devnet)
        self._temporary.cleanup()
        return status


def _terminate(process: subprocess.Popen[bytes]) -> int:
    if process.poll() is None:
        process.send_signal(signal.SIGINT)
    try:
        return process.wait(MAX_STOP_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
        return -signal.SIGKILL


def _is_running(pid: int) -> bool:
    """Return whether a process exists and is not a zombie."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return False
    return state != "Z"


def wait_until(condition: Callable[[], bool], max_seconds: float, description: str) -> float:
    """Poll until `condition` holds, and return the elapsed seconds.

    Raises:
        TimeoutError: The deadline passed. `description` completes the message "waiting for ...".
    """
    started = time.monotonic()
    while not condition():
        if time.monotonic() - started > max_seconds:
            raise TimeoutError(f"timed out after {max_seconds} s waiting for {description}")
        time.sleep(0.05)
    return time.monotonic() - started
