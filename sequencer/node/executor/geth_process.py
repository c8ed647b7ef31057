"""Run geth from PATH for an executor whose operator runs none."""

from __future__ import annotations

import json
import os
import re
import secrets
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import trio

from sequencer.node.executor.geth import GETH_VERSION, Geth, list_required_flags, make_install_command
from sequencer.node.executor.process import ChildProcess
from sequencer.protocol.errors import LocalError

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

GETH_DIRECTORY = "geth"
"""geth's data directory in a home."""
PID_FILE = "pid"
"""The file in geth's data directory that has the id of the running process."""
STOP_SECONDS = 3.0
"""How long geth may take to exit before it is killed.

A geth that is killed only loses blocks, which it gets again after a restart.
"""
_FLAGS = """--http.addr 127.0.0.1 --http.port 0 --authrpc.addr 127.0.0.1 --authrpc.port 0 --nat none --ipcdisable
    --cache 128 --history.transactions 0 --log.rotate --log.maxsize 10 --log.maxbackups 1"""
_LISTENING = re.compile(rb"HTTP server started +endpoint=(\S+) auth=(true|false)")
_KEPT_OUTPUT_BYTES = 64 << 10


def find_geth(version: str = GETH_VERSION) -> str:
    """Return the path of geth, or raise `LocalError` with the command that installs it."""
    path = shutil.which("geth")
    if path is None:
        raise LocalError(f"geth is not on PATH; install it with `{make_install_command(version)}`", check="geth")
    return path


class GethProcess:
    """A geth that listens only on loopback, has no peers, and cannot outlive this process."""

    def __init__(self, nursery: trio.Nursery, directory: Path, genesis: dict[str, Any], geth: Geth) -> None:
        """Prepare to run geth in `nursery`. The connections in `geth` are pointed at the process whenever it starts."""
        self._nursery = nursery
        self._directory = directory
        self._genesis = genesis
        self._geth = geth
        self._is_running = False
        self._scope = trio.CancelScope()

    async def start(self) -> None:
        """Start geth unless it is running, and wait until it listens. Raise `LocalError` if it exits before that."""
        if not self._is_running:
            (self._directory / PID_FILE).unlink(missing_ok=True)
            await self._initialize()
            await self._nursery.start(self._run)

    def stop(self) -> None:
        """Ask a running geth to save its state and exit. Once it has, `start` runs another."""
        self._scope.cancel()

    async def _initialize(self) -> None:
        if (path := self._directory / "genesis.json").exists():
            return
        self._directory.mkdir(mode=0o700, exist_ok=True)
        (self._directory / "jwt.hex").write_text(secrets.token_hex(32))
        (self._directory / "config.toml").write_text('[Node.P2P]\nListenAddr = ""\n')  # No flag closes that port.
        (draft := path.with_suffix(".new")).write_text(json.dumps(self._genesis))
        command = [find_geth(), "--datadir", str(self._directory), "--cache", "16", "init", str(draft)]
        result = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
        if result.returncode:
            raise LocalError(self._describe_failure(result.stderr))
        draft.rename(path)

    async def _run(self, task_status: TaskStatus[None]) -> None:
        directory = self._directory
        command = [find_geth(), "--config", str(directory / "config.toml"), "--datadir", str(directory)]
        command += ["--authrpc.jwtsecret", str(directory / "jwt.hex"), "--log.file", str(directory / "geth.log")]
        command += ["--networkid", str(self._genesis["config"]["chainId"]), *_FLAGS.split()]
        child = ChildProcess([*command, *list_required_flags(self._geth.gas_limit)], STOP_SECONDS)
        assert child.process.stdout is not None
        try:
            (directory / PID_FILE).write_text(str(child.process.pid))
            async with trio.lowlevel.FdStream(os.dup(child.process.stdout.fileno())) as stdout:
                output = b""
                urls = dict[bytes, str]()
                while len(urls) < 2:
                    if not (chunk := await stdout.receive_some()):
                        raise LocalError(self._describe_failure(output))
                    output = output[-_KEPT_OUTPUT_BYTES:] + chunk
                    urls |= {has_auth: f"http://{address.decode()}" for address, has_auth in _LISTENING.findall(output)}
                secret = bytes.fromhex((directory / "jwt.hex").read_text())
                await self._geth.connect(urls[b"false"], urls[b"true"], lambda: secret)
                self._is_running = True
                self._scope = trio.CancelScope()
                task_status.started()
                with self._scope:
                    while await stdout.receive_some():  # It would block on a full pipe.
                        pass
        finally:
            with trio.CancelScope(shield=True):
                with suppress(OSError):
                    (directory / PID_FILE).unlink()
                await self._geth.aclose()  # Another program may get its ports.
                await trio.to_thread.run_sync(child.stop)
            self._is_running = False

    def _describe_failure(self, output: bytes) -> str:
        last_line = (output.decode(errors="replace").strip().splitlines() or ["no output"])[-1][:200]
        command = make_install_command(self._geth.version)
        return f"geth failed to start: {last_line}; see {self._directory}, or install geth with `{command}`"
