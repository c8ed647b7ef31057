"""Measure for how long one task can hold the event loop of a saturated validator.

A step is the work of a trio task between two checkpoints. No vote is handled during a step. Steps are measured in the
thread's CPU time, so other load on the machine matters little.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import NoReturn, TextIO
from unittest.mock import patch

import trio

from sequencer.cli.main import main as run_command
from sequencer.cli.output import print_result

MIN_RECORDED_MS = 5
LONG_STEP_MS = 40
LISTED_STEPS = 5


class StepRecorder(trio.abc.Instrument):
    """Writes a line with the CPU time in milliseconds and the task's name for each step that is not short."""

    def __init__(self, output: TextIO) -> None:
        self._output = output
        self._started = 0.0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._started = time.thread_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        duration_ms = 1e3 * (time.thread_time() - self._started)
        if duration_ms >= MIN_RECORDED_MS:
            print(f"{duration_ms:.1f} {task.name}", file=self._output, flush=True)


def exec_recorded_node(record: str, home: Path) -> NoReturn:
    """Replace a forked child with a new interpreter that calls `run_recorded_node`."""
    os.execv(sys.executable, (sys.executable, __file__, "--node", record, str(home)))


def run_recorded_node(record: str, home: str) -> int:
    """Run `sequencer node`, and append its steps to the file `record`."""
    with Path(record).open("a") as output, patch("trio.run", partial(trio.run, instruments=[StepRecorder(output)])):
        return run_command(["node", "--home", home, "--stop-when-stdin-closes", "--json"])


def measure(workload: str, rate: float, seconds: float) -> dict[str, object]:
    """Put one validator under load, and summarize its steps."""
    # The validator also runs this file, and must not find modules loaded that it would otherwise import in a step.
    from sequencer.testing.bench import network as bench
    from sequencer.testing.load.generator import Phase

    with (
        tempfile.NamedTemporaryFile("r") as record,
        patch.object(bench, "exec_node", partial(exec_recorded_node, record.name)),
        bench.bench_network(workload, validators=1) as network,
    ):
        record.read()  # Skip the steps of the start.
        report = network.run(Phase(rate, seconds))
        lines = [line.strip().partition(" ") for line in record]
    steps = sorted(((float(duration), task) for duration, _, task in lines), reverse=True)
    return {
        "longest_ms": steps[0][0] if steps else None,
        f"steps_over_{LONG_STEP_MS}_ms": sum(duration > LONG_STEP_MS for duration, _ in steps),
        "longest_steps": [f"{duration} ms in {task}" for duration, task in steps[:LISTED_STEPS]],
        "sent": report.load.sent,
        "final": report.load.final,
        "cpu_v_per_tx": report.to_json()["cpu_v_per_tx"],
        "verify_us": report.verify_us,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workload", default="transfer", help="a workload of `sequencer bench`")
    parser.add_argument("--rate", type=float, default=6_000, help="transactions per second; it must exceed the peak")
    parser.add_argument("--seconds", type=float, default=8)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--node", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.node:
        return run_recorded_node(*options.node)
    print_result(measure(options.workload, options.rate, options.seconds), options.json)
    return 0


if __name__ == "__main__":
    sys.exit(main())
