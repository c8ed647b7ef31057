"""Run a fault-injection scenario and print the result of each of its checks.

A scenario is a function that takes a `Report`. A failed check does not stop it, so one run shows every failure.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence

EXIT_CANNOT_RUN = 2


class Report:
    """Prints a scenario's progress and counts its failed checks."""

    def __init__(self) -> None:
        self.failures = 0

    def info(self, message: str) -> None:
        """Print an observation that does not affect the result."""
        print(f"     {message}", flush=True)

    def check(self, passed: bool, message: str) -> None:
        """Record a check. `message` states the expectation and any observed values."""
        self.failures += not passed
        print(f"{'ok  ' if passed else 'FAIL'} {message}", flush=True)


def run(scenario: Callable[[Report], None]) -> int:
    """Run a scenario and return an exit status, which is 0 if all checks passed and 1 otherwise.

    A timeout, an RPC error or an interruption ends the scenario and counts as a failed check.
    """
    report = Report()
    # Treat SIGTERM like Ctrl-C, so that the scenario's context managers stop its processes.
    previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        scenario(report)
    except (OSError, RuntimeError, subprocess.SubprocessError, KeyboardInterrupt) as error:
        report.check(False, f"the scenario ended early: {error!r}")
    finally:
        signal.signal(signal.SIGTERM, previous)
    print(f"Failed checks: {report.failures}." if report.failures else "All checks passed.", flush=True)
    return 1 if report.failures else 0


def require(tools: Sequence[str], *, root: bool = False) -> None:
    """Exit with `EXIT_CANNOT_RUN` unless the tools are installed and, if `root` is set, the user is root."""
    remedies = [f"install {tool}" for tool in tools if shutil.which(tool) is None]
    if root and os.geteuid() != 0:
        remedies.append("run it as root")
    if remedies:
        print(f"cannot run this scenario: {', '.join(remedies)}", file=sys.stderr)
        sys.exit(EXIT_CANNOT_RUN)
