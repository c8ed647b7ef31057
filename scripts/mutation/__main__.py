"""Run the vectors against mechanical mutants, and list the survivors."""

import argparse
import math
import random
import sys
from fnmatch import fnmatch
from pathlib import Path

from scripts.mutation.areas import AREAS, CRITICAL_MODULES, list_modules, read_equivalent, read_mutants
from scripts.mutation.operators import Mutant
from scripts.mutation.runner import run_mutants
from sequencer.protocol.errors import LocalError
from sequencer.testing.conformance.vectors import read_vectors


def main() -> int:
    """Return 1 if the survivors in the voting and commit rules differ from those that are listed as equivalent."""
    parser = argparse.ArgumentParser(prog="python -m scripts.mutation", description=__doc__)
    parser.add_argument("paths", nargs="*", help="files or directories in sequencer/ (default: all protocol rules)")
    parser.add_argument("--sample", type=int, metavar="N", help="draw N mutants at random")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the sample (default: 0)")
    parser.add_argument("--handlers", default="*", metavar="GLOBS", help="comma-separated handlers (default: all)")
    parser.add_argument("--seconds", type=float, default=math.inf, help="give up on a mutant after this CPU time")
    parser.add_argument("--resume", type=Path, metavar="FILE", help="skip the caught mutants in FILE, and add new ones")
    parser.add_argument("--audit", action="store_true", help="run only the mutants that are listed as equivalent")
    arguments = parser.parse_args()
    prefixes = tuple(Path(path).as_posix().removeprefix("sequencer").lstrip("/") for path in arguments.paths)
    files = read_vectors()
    patterns = arguments.handlers.split(",")
    equivalent = read_equivalent()
    modules = [module for area in AREAS for module in list_modules(area) if module.startswith(prefixes or "")]
    mutants = [mutant for module in modules for mutant in read_mutants(module)]
    chosen = [mutant for mutant in mutants if (mutant in equivalent) == arguments.audit]
    for prefix in prefixes:
        if not any(mutant.module.startswith(prefix) for mutant in mutants):
            parser.error(f"{prefix} has no mutants; scripts/mutation/areas.py lists the modules with protocol rules")
    for pattern in patterns:
        if not any(fnmatch(file.handler, pattern) for file in files):
            parser.error(f"--handlers: nothing matches {pattern!r}; specs/vectors has a file for each handler")
    if arguments.sample is not None:
        if not 0 < arguments.sample <= len(chosen):
            parser.error(f"--sample: must be 1 to {len(chosen)}")
        chosen = random.Random(arguments.seed).sample(chosen, arguments.sample)
    files = [file for file in files if any(fnmatch(file.handler, pattern) for pattern in patterns)]
    caught: set[str] = set()
    if arguments.resume and arguments.resume.exists():
        caught.update(arguments.resume.read_text(encoding="utf-8").splitlines())
        print(f"The mutants in {arguments.resume} count as caught without running again.")
    has_failed = False
    for result in run_mutants([mutant for mutant in chosen if str(mutant) not in caught], files, arguments.seconds):
        mutant = result.mutant
        if mutant in equivalent:
            if result.caught_by:
                caught.add(str(mutant))
                print(f"{mutant} is listed as equivalent, but is caught by {result.caught_by}", flush=True)
                has_failed = True
        elif result.caught_by:
            caught.add(str(mutant))
            if arguments.resume:
                with arguments.resume.open("a", encoding="utf-8") as file:
                    print(mutant, file=file)
        else:
            print(f"{mutant.module}:{mutant.line} survives {result.reaching_cases} cases  {mutant.name}", flush=True)
            has_failed |= mutant.module in CRITICAL_MODULES
    _print_table(chosen, caught)
    return int(has_failed)


def _print_table(mutants: list[Mutant], caught: set[str]) -> None:
    rows = {area: set(list_modules(area)) for area in AREAS}
    rows["all"] = {mutant.module for mutant in mutants}
    print("\n| Area | Mutants | Caught | Share |\n|---|--:|--:|--:|")
    for area, modules in rows.items():
        if results := [str(mutant) in caught for mutant in mutants if mutant.module in modules]:
            print(f"| {area} | {len(results):,} | {sum(results):,} | {100 * sum(results) / len(results):.1f} % |")


if __name__ == "__main__":
    try:
        sys.exit(main())
    except LocalError as error:
        sys.exit(f"error: {error}")
