"""Isolate the guest and the control plane in Linux namespaces.

The network namespace has no interface of the host, so fixed ports are free and nothing has a route outside. When the
first process of the process namespace ends, the kernel kills all others.
"""

import os
import shlex
import signal
from pathlib import Path

import psutil

from scripts.check_deployment import cgroups
from scripts.check_deployment.shell import require, spawn, wait_for

_COMMAND = "unshare --net --pid --fork --kill-child --mount-proc sh -c 'ip link set lo up; sleep infinity & wait'"


def create() -> None:
    """Create the namespaces, in place of any that an earlier run has kept."""
    destroy()
    spawn("namespaces", _COMMAND)
    wait_for("the namespaces", find_first_process)


def destroy() -> None:
    """Kill every process in the namespaces, if they exist."""
    if process_id := find_first_process():
        os.kill(process_id, signal.SIGKILL)
        wait_for("the guest to stop", lambda: find_first_process() is None)
    cgroups.destroy()


def find_first_process() -> int | None:
    """Return the id of the process that keeps the namespaces alive, or None if they do not exist."""
    try:
        parent = psutil.Process(int(Path("namespaces.pid").read_text()))
        if parent.cmdline() != shlex.split(_COMMAND) or Path(parent.cwd()) != Path.cwd():
            return None  # Another process has got the id since.
        return next((child.pid for child in parent.children()), None)
    except FileNotFoundError, psutil.NoSuchProcess:
        return None


def get_entry_command() -> list[str]:
    """Return the prefix that runs a command inside the namespaces."""
    process_id = find_first_process()
    require(process_id, "no guest is running; start the mode again with --keep")
    return ["nsenter", f"--target={process_id}", "--net", "--pid", "--mount", "--wd"]
