"""Run a user's program in the seat of a devnet's validator, for `devnet --node NAME=COMMAND`.

The program gets the path of a JSON file with its genesis, keys and addresses. It runs in the process group of an
ordinary child of the supervisor, which speaks the protocol of `process` for it. Signals go to that whole group.
"""

import json
import os
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from sequencer.api.durable_files import write_private
from sequencer.api.encoding import to_hex
from sequencer.node.home.home import GENESIS_FILE, Home, format_p2p_addresses
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.faults.injector import STDIN, continue_when_orphaned
from sequencer.testing.devnet.process import NODE_FILE, READ_BYTES, read_log_tail

START_SECONDS = 30
STOP_SECONDS = 3
POLL_SECONDS = 0.1


def parse_commands(entries: Sequence[str], validators: int) -> dict[str, list[str]]:
    """Parse the `--node` entries of a devnet with this many validators, or raise `DevnetError`."""
    replaceable = [f"val{index}" for index in range(1, validators)]
    remedy = f"choose from {', '.join(replaceable)}" if replaceable else "pass --validators 2, and choose val1"
    commands: dict[str, list[str]] = {}
    for entry in entries:
        option = f"--node {entry}"
        name, separator, text = entry.partition("=")
        if not separator:
            raise DevnetError(f"{option}: expected NAME=COMMAND", "usage")
        if name == "val0":
            raise DevnetError(f"{option}: val0 serves the devnet's RPC; {remedy}", "usage")
        if name not in replaceable:
            raise DevnetError(f"{option}: only a validator can be replaced; {remedy}", "usage")
        if name in commands:
            raise DevnetError(f"{option}: {name} already has a command; name each validator at most once", "usage")
        commands[name] = parse_command(text, option)
    return commands


def parse_command(text: str, option: str) -> list[str]:
    """Split the command of a user's program into words, or raise a `DevnetError` that names the option."""
    try:
        command = shlex.split(text)
    except ValueError as error:
        raise DevnetError(f"{option}: {error}", "usage") from None
    if not command or shutil.which(command[0]) is None:
        raise DevnetError(f"{option}: the command must start with a program's path or name on PATH", "usage")
    return command


def assign_seats(homes: Sequence[Home], commands: dict[str, list[str]]) -> None:
    """Write the file of each user's node, and remove those of an earlier run."""
    validators = {home.config.name: format_p2p_addresses(home) for home in homes if commands and home.keys.is_validator}
    for home in homes:
        (path := home.path / NODE_FILE).unlink(missing_ok=True)
        if (name := home.config.name) not in commands:
            continue
        if home.config.devnet.behaviours:
            raise DevnetError(f"--node: {name} cannot also have --misbehave; remove one of the options", "usage")
        keys = home.keys
        signing = home.keys.key_sets[-1]
        secrets = {"votes": keys.votes, "data": keys.data, "open": keys.open}
        secrets |= {"consensus": signing.consensus, "l1": signing.l1, "encryption": signing.encryption}
        description = {
            "name": name,
            "command": commands[name],
            "home": str(home.path),
            "genesis": str(home.path.parent / GENESIS_FILE),
            "genesis_hash": to_hex(home.genesis.hash),
            "keys": {role: to_hex(key) for role, key in secrets.items() if key},
            "validators": validators,
            "rpc": f"http://127.0.0.1:{home.config.rpc.listen.port}",
        }
        write_private(path, json.dumps(description, indent=1) + "\n")


def run_user_node(home: Path) -> int:
    """Run the program until it exits or the supervisor is gone, and return its exit status."""
    description = json.loads((home / NODE_FILE).read_text())
    _, _, host, _, port, *_ = description["validators"][description["name"]]["votes"].split("/")
    continue_when_orphaned()
    signal.signal(signal.SIGTERM, lambda *_: None)  # The program gets the signal too, and this process follows it.
    command = [*description["command"], home / NODE_FILE]
    try:
        program = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr)
    except OSError as error:
        remedy = "a script must start with a #! line that names an installed interpreter"
        _report(error="node_failed", message=f"cannot run {command[0]}: {error.strerror}; {remedy}")
        return 1
    deadline = time.monotonic() + START_SECONDS
    is_listening = False
    while program.poll() is None and (is_listening or time.monotonic() < deadline):
        if not is_listening and (is_listening := _accepts_connections(host, int(port))):
            _report(rpc=description["rpc"])
        if select.select([STDIN], [], [], POLL_SECONDS)[0] and not os.read(STDIN, READ_BYTES):
            _stop_group(program)
    if not is_listening:
        exited = "" if program.returncode is None else f"exited with status {program.returncode} and "
        _report(
            error="node_failed", message=f"its command {exited}did not listen on port {port}; {read_log_tail(home)}"
        )
    return 1 if program.returncode is None else program.returncode % 256


def _report(**fields: str) -> None:
    with suppress(BrokenPipeError):
        os.write(1, json.dumps(fields).encode() + b"\n")


def _accepts_connections(host: str, port: int) -> bool:
    with suppress(OSError), socket.create_connection((host, port), POLL_SECONDS):
        return True
    return False


def _stop_group(program: subprocess.Popen[bytes]) -> None:
    for number in (signal.SIGTERM, signal.SIGCONT):
        os.killpg(os.getpid(), number)
    with suppress(subprocess.TimeoutExpired):
        program.wait(STOP_SECONDS)
    os.killpg(os.getpid(), signal.SIGKILL)
