"""Run the vectors against mechanical mutants, and list the survivors that have no stated reason."""

from __future__ import annotations

import argparse
import math
import random
import sys
from collections import Counter
from fnmatch import fnmatch
from pathlib import Path

from scripts.mutation.areas import Area, read_areas
from scripts.mutation.operators import Mutant
from scripts.mutation.runner import run_mutants
from sequencer.protocol.errors import LocalError
from sequencer.testing.conformance.vectors import read_vectors


def main() -> int:
    """Return 1 if a survivor has no reason, or if a reason is stale or contradicted by a vector."""
    parser = argparse.ArgumentParser(prog="python -m scripts.mutation", description=__doc__)
    parser.add_argument("paths", nargs="*", help="files or directories in sequencer/ (default: all protocol rules)")
    parser.add_argument("--sample", type=int, metavar="N", help="draw N mutants at random")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the sample (default: 0)")
    parser.add_argument("--handlers", default="*", metavar="GLOBS", help="comma-separated handlers (default: all)")
    parser.add_argument("--seconds", type=float, default=math.inf, help="give up on a mutant after this CPU time")
    parser.add_argument("--resume", type=Path, metavar="FILE", help="skip the caught mutants in FILE, and add new ones")
    parser.add_argument("--audit", action="store_true", help="run the equivalent and unspecified mutants instead")
    arguments = parser.parse_args()
    prefixes = tuple(Path(path).as_posix().removeprefix("sequencer").lstrip("/") for path in arguments.paths)
    areas, files, patterns = read_areas(prefixes=prefixes or ("",)), read_vectors(), arguments.handlers.split(",")
    kinds = {mutant: kind for area in areas for mutant, kind in area.mutants.items()}
    chosen = [mutant for mutant, kind in kinds.items() if (kind in (None, "missed")) != arguments.audit]
    for prefix in prefixes:
        if not any(mutant.module.startswith(prefix) for mutant in kinds):
            parser.error(f"{prefix} has no mutants; specs/mutation/*.toml list the modules that have protocol rules")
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
    problems = [f"{area.name}.toml has a stale name: {name}" for area in areas for name in area.stale]
    for problem in problems:
        print(problem)
    for result in run_mutants([mutant for mutant in chosen if str(mutant) not in caught], files, arguments.seconds):
        mutant, kind = result.mutant, kinds[result.mutant]
        if result.caught_by:
            caught.add(str(mutant))
            if arguments.resume and not kind:
                with arguments.resume.open("a", encoding="utf-8") as file:
                    print(mutant, file=file)
        # An unspecified change can crash the node, so only the other kinds promise that all vectors pass.
        if result.caught_by and kind in ("equivalent", "missed"):
            problems.append(f"{mutant} is listed as {kind}, but is caught by {result.caught_by}")
        elif result.caught_by and kind:
            print(f"{mutant} is unspecified, but is caught by {result.caught_by}")
            continue
        elif not result.caught_by and not kind:
            problems.append(f"{mutant.module}:{mutant.line} survives {result.reaching_cases} cases  {mutant.name}")
        else:
            continue
        print(problems[-1], flush=True)
    _print_table(areas, {mutant: str(mutant) in caught for mutant in chosen})
    return 1 if problems else 0


def _print_table(areas: list[Area], is_caught: dict[Mutant, bool]) -> None:
    rows = {area.name: area.mutants for area in areas}
    rows["all"] = {mutant: kind for area in areas for mutant, kind in area.mutants.items()}
    print("\n| Area | Run | Caught | Share | Equivalent | Unspecified |\n|---|--:|--:|--:|--:|--:|")
    for name, mutants in rows.items():
        if results := [is_caught[mutant] for mutant in mutants if mutant in is_caught]:
            kinds, share = Counter(mutants.values()), f"{100 * sum(results) / len(results):.1f} %"
            print("| " + name, len(results), sum(results), share, kinds["equivalent"], sep=" | ", end=" | ")
            print(kinds["unspecified"], "|")


if __name__ == "__main__":
    try:
        sys.exit(main())
    except LocalError as error:
        sys.exit(f"error: {error}")
