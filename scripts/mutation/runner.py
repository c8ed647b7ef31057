"""Run vectors against mutants. Each run has a forked process, so that neither a cache nor a hang outlasts it."""

import builtins
import gc
import multiprocessing
import resource
import signal
import time
from bisect import bisect
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache, partial
from importlib import import_module
from itertools import accumulate
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

import sequencer
from scripts.mutation.operators import HOOKS_NAME, Hooks, Mutant, compile_mutants
from sequencer.protocol.errors import LocalError
from sequencer.testing.conformance.handlers import find_handlers
from sequencer.testing.conformance.results import Check, bind_vector, call_node_handler, run_check
from sequencer.testing.conformance.vectors import VectorFile
from sequencer.testing.simulation.mutants.edits import walk_code

PACKAGE = Path(sequencer.__file__).parent
_MAX_CASE_SECONDS = 300
"""Bounds a case that blocks. One that loops is stopped much earlier by its CPU limit."""
_MAX_DATA_BYTES = 4 << 30
_FORK = multiprocessing.get_context("fork")


@dataclass(frozen=True, slots=True)
class Result:
    """What the vectors did with one mutant."""

    mutant: Mutant
    reaching_cases: int
    """The number of cases in which the change takes effect, whether or not it shows in the output."""
    caught_by: str | None


def run_mutants(mutants: Sequence[Mutant], files: Sequence[VectorFile], max_seconds: float) -> Iterator[Result]:
    """Yield the result of each mutant, grouped by module. Raise `LocalError` if a case fails without a mutant.

    A mutant counts as a survivor once it has passed cases that take `max_seconds` of CPU time.
    """
    numbers = {mutant: number for number, mutant in enumerate(mutants)}
    patches = _compile_patches(numbers)
    checks = [bind_vector(file.handler, case, call_node_handler) for file in files for case in file.cases]
    caches = _list_caches()
    gc.freeze()  # A collection in a child would otherwise copy every page.
    seconds, reaching = _run_controls(checks, patches, caches)
    for module, patch in patches.items():
        useful: set[int] = set()
        for mutant in (mutant for mutant in mutants if mutant.module == module):
            order = _order_cases(reaching[numbers[mutant]], checks, seconds, useful)
            del order[bisect(list(accumulate(seconds[index] for index in order)), max_seconds) + 1 :]
            activate = partial(_install, patch, numbers[mutant].__eq__)
            passed = _count_passes(activate, [(checks[index], seconds[index]) for index in order]) if order else 0
            useful.update(order[passed : passed + 1])
            yield Result(mutant, len(order), _describe(checks[order[passed]]) if passed < len(order) else None)


def _compile_patches(numbers: dict[Mutant, int]) -> dict[str, dict[FunctionType, CodeType]]:
    """Return the new code of each module's functions. Replacing code also reaches modules that imported a function."""
    find_handlers()
    modules = sorted({mutant.module for mutant in numbers})
    for module in modules:
        import_module("sequencer." + module.removesuffix(".py").removesuffix("/__init__").replace("/", "."))
    functions: defaultdict[str, list[FunctionType]] = defaultdict(list)
    gc.unfreeze()
    for candidate in gc.get_objects():
        if type(candidate) is FunctionType:
            functions[candidate.__code__.co_filename].append(candidate)
    patches = {}
    for module in modules:
        path = PACKAGE / module
        compiled = compile_mutants(module, path.read_text(encoding="utf-8"), str(path), numbers)
        codes = {(code.co_qualname, code.co_firstlineno): code for code in walk_code(compiled)}
        patches[module] = {
            function: codes[function.__code__.co_qualname, function.__code__.co_firstlineno]
            for function in functions[str(path)]
            if function.__code__.co_name.isidentifier()
        }
    return patches


def _install(patch: dict[FunctionType, CodeType], switch: Callable[[int], object]) -> None:
    setattr(builtins, HOOKS_NAME, Hooks(switch))
    for function, code in patch.items():
        function.__code__ = code


def _list_caches() -> list[Any]:
    """Return the functions of the node that `functools.cache` wraps."""
    kind = type(cache(int))
    wrapped = [
        candidate
        for candidate in gc.get_objects()
        if type(candidate) is kind and candidate.cache_info().maxsize is None
    ]
    return [function for function in wrapped if function.__module__.startswith("sequencer.")]


def _count_entries(caches: list[Any]) -> int:
    return sum(cached.cache_info().currsize for cached in caches)


def _run_controls(
    checks: list[Check], patches: dict[str, dict[FunctionType, CodeType]], caches: list[Any]
) -> tuple[list[float], defaultdict[int, list[int]]]:
    """Return the CPU time of each case, and by mutant the indices of the cases in which it would take effect."""
    receiver, sender = _FORK.Pipe(duplex=False)

    def run() -> None:
        _limit_memory()
        reached: set[int] = set()
        for patch in patches.values():
            _install(patch, reached.add)
        cached: set[int] = set()
        for check in checks:
            reached.clear()
            started = time.process_time()
            size = _count_entries(caches)
            result = run_check(check)
            seconds = time.process_time() - started
            first = set(reached)
            if _count_entries(caches) != size:  # What a second run no longer reaches can affect any later case.
                reached.clear()
                run_check(check)
                cached |= first - reached
            sender.send((result, seconds, first | cached))

    process = _FORK.Process(target=run, daemon=True)
    process.start()
    sender.close()
    with receiver:
        controls = [receiver.recv() for _ in checks]
    process.join()
    reaching = defaultdict(list)
    for index, (result, _, reached) in enumerate(controls):
        if result.status != "passed":
            raise LocalError(f"{_describe(checks[index])} is {result.status} without a mutant: {result.message}")
        for number in reached:
            reaching[number].append(index)
    return [seconds for _, seconds, _ in controls], reaching


def _order_cases(indices: list[int], checks: list[Check], seconds: list[float], useful: set[int]) -> list[int]:
    """Start with cases that caught similar mutants, and then give each handler an equal share of the time."""
    spent: defaultdict[str, float] = defaultdict(float)
    ranks = {}
    for index in sorted(indices, key=seconds.__getitem__):
        spent[checks[index].handler] += seconds[index]
        ranks[index] = (False, seconds[index]) if index in useful else (True, spent[checks[index].handler])
    return sorted(ranks, key=ranks.__getitem__)


def _count_passes(activate: Callable[[], None], cases: list[tuple[Check, float]]) -> int:
    """Return how many cases pass before the first that fails or hangs."""
    passed = _FORK.RawValue("i", -1)

    def run() -> None:
        _limit_memory()
        for number in (signal.SIGPROF, signal.SIGALRM):
            signal.signal(number, signal.SIG_DFL)  # The timers end the process.
        activate()
        passed.value = 0
        for check, seconds in cases:
            signal.setitimer(signal.ITIMER_PROF, 3 + 5 * seconds)
            signal.alarm(_MAX_CASE_SECONDS)
            if run_check(check).status != "passed":
                return
            passed.value += 1

    process = _FORK.Process(target=run, daemon=True)
    process.start()
    process.join()
    if passed.value < 0 or process.exitcode in (-signal.SIGKILL, -signal.SIGTERM):
        raise LocalError("the process of a mutant was killed or could not start; free some memory and run it again")
    return int(passed.value)


def _limit_memory() -> None:
    resource.setrlimit(resource.RLIMIT_DATA, (_MAX_DATA_BYTES, _MAX_DATA_BYTES))


def _describe(check: Check) -> str:
    return f"{check.handler}: {check.name}"
