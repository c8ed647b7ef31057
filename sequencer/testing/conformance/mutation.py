"""Measure which mutants the conformance vectors catch without the simulator.

A control run records the functions that each case calls. A mutant is then run only on the cases that call a function
that it edits, starting with those that carry its rule. Each run has a process of its own, so that neither a cache nor a
hang outlasts it.
"""

from __future__ import annotations

import multiprocessing
import signal
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass

from sequencer.testing.conformance.handlers import find_handlers
from sequencer.testing.conformance.results import bind_vector, call_node_handler, run_check
from sequencer.testing.conformance.vectors import VectorCase, VectorFile
from sequencer.testing.simulation.mutants.edits import list_edited_functions
from sequencer.testing.simulation.mutants.runner import Mutant

MAX_CASE_SECONDS = 300
"""Bounds a case that blocks. One that loops is stopped much earlier by its CPU limit."""

_FORK = multiprocessing.get_context("fork")


@dataclass(frozen=True, slots=True)
class Control:
    """How a case behaves without a mutant."""

    handler: str
    case: VectorCase
    passed: bool
    cpu_seconds: float
    functions: frozenset[str]
    """The qualified names of the functions that the case called."""

    def __str__(self) -> str:
        return f"{self.handler}: {self.case.name}"


def run_controls(files: list[VectorFile]) -> list[Control]:
    """Run all cases on the unmodified node."""
    find_handlers()  # Child processes inherit the imports.
    with ProcessPoolExecutor(1, _FORK) as pool:
        return [control for batch in pool.map(_run_file, files) for control in batch]


def select_cases(mutant: Mutant, controls: list[Control]) -> list[Control]:
    """Return the passing cases that the mutant can affect. Those that carry its rule come first, then the fastest."""
    functions, rules = list_edited_functions(mutant.edits), {mutant.rule, *mutant.killed_by}
    return sorted(
        (control for control in controls if control.passed and functions & control.functions),
        key=lambda each: (rules.isdisjoint(rule.split(".")[0] for rule in each.case.rules), each.cpu_seconds),
    )


def _run_file(file: VectorFile) -> list[Control]:
    controls = []
    called: set[str] = set()
    for case in file.cases:
        called.clear()
        started = time.process_time()
        sys.settrace(lambda frame, _event, _argument: called.add(frame.f_code.co_qualname))
        passed = _passes(file.handler, case)
        sys.settrace(None)
        controls.append(Control(file.handler, case, passed, time.process_time() - started, frozenset(called)))
    return controls


def find_failing_case(mutant: Mutant, controls: list[Control]) -> Control | None:
    """Return the first case that gives a wrong output, raises an exception or hangs under the mutant."""
    passed = _FORK.RawValue("i", 0)

    def run() -> None:
        for number in (signal.SIGPROF, signal.SIGALRM):
            signal.signal(number, signal.SIG_DFL)  # The timers end the process.
        for control in controls:
            signal.setitimer(signal.ITIMER_PROF, 5 + 5 * control.cpu_seconds)
            signal.alarm(MAX_CASE_SECONDS)
            if not _passes(control.handler, control.case):
                return
            passed.value += 1

    with mutant.apply():
        process = _FORK.Process(target=run)
        process.start()
    process.join()
    return next(iter(controls[passed.value :]), None)


def _passes(handler: str, case: VectorCase) -> bool:
    return run_check(bind_vector(handler, case, call_node_handler)).status == "passed"
