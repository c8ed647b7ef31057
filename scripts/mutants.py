"""Check that the simulator's checkers kill every mutant (a deliberate bug in the product).

    uv run python scripts/mutants.py [--only NAME,NAME] [--seeds N] [--workers N] [--diff] [--record] [--json]
    uv run python scripts/mutants.py --vectors [--only NAME,NAME] [--handlers NAME,NAME] [--json]

The exit status is 1 if a mutant survives, if it violates an unexpected rule, or if the unmodified product fails the
same run.

With --vectors, the conformance vectors take the place of the simulator. The exit status is then 1 if they catch
less than 90 % of the mutants in voting, ordering and execution, or if the unmodified product fails a vector.
"""

from __future__ import annotations

import argparse
import ast
import json
import re
import sys
from concurrent.futures import ProcessPoolExecutor
from dataclasses import asdict
from functools import partial
from pathlib import Path

from sequencer.testing.conformance.mutation import find_failing_case, run_controls, select_cases
from sequencer.testing.conformance.vectors import Json, VectorFile, read_vectors
from sequencer.testing.simulation.mutants import catalogue
from sequencer.testing.simulation.mutants.catalogue import GROUPS, MUTANTS
from sequencer.testing.simulation.mutants.edits import format_diff
from sequencer.testing.simulation.mutants.runner import DEFAULT_MAX_SEEDS, Mutant, MutantResult, run_mutant

TARGET_RULES = tuple("GPVCFTOERAWZ")
"""The first letters of the rules of voting, ordering and execution."""
TARGET_SHARE = 0.9


def main() -> int:
    parser = argparse.ArgumentParser(description="Check that the simulator's checkers kill every mutant.")
    parser.add_argument("--only", metavar="NAMES", help="comma-separated mutants or groups (default: all)")
    parser.add_argument("--seeds", type=int, default=DEFAULT_MAX_SEEDS, help="seeds to try after the recorded one")
    parser.add_argument("--workers", type=int, default=1, help="number of processes (default: 1)")
    parser.add_argument("--diff", action="store_true", help="print each mutant's diff instead of running it")
    parser.add_argument("--record", action="store_true", help="write the seeds that killed them to the catalogue")
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    parser.add_argument("--vectors", action="store_true", help="run the conformance vectors instead of the simulator")
    parser.add_argument("--handlers", metavar="NAMES", help="with --vectors: comma-separated handlers (default: all)")
    arguments = parser.parse_args()
    choices = GROUPS | {name: (mutant,) for name, mutant in MUTANTS.items()}
    names = arguments.only.split(",") if arguments.only else list(GROUPS)
    if unknown := [name for name in names if name not in choices]:
        parser.error(f"--only: unknown name {unknown[0]!r}; choose from {', '.join(choices)}")
    mutants = [mutant for name in names for mutant in choices[name]]
    if arguments.diff:
        for mutant in mutants:
            print(f"{mutant.name} ({mutant.rule})\n{format_diff(mutant.edits)}\n")
        return 0
    if arguments.vectors:
        files = {file.handler: file for file in read_vectors()}
        handlers = arguments.handlers.split(",") if arguments.handlers else list(files)
        if unknown := [name for name in handlers if name not in files]:
            parser.error(f"--handlers: unknown name {unknown[0]!r}; choose from {', '.join(files)}")
        return run_vectors(mutants, [files[name] for name in handlers], arguments.json)
    results = run_all(mutants, arguments.seeds, arguments.workers, arguments.record)
    killed = len(mutants) - len({result.name for result in results if not result.passed})
    if arguments.json:
        print(json.dumps({"mutants": len(mutants), "killed": killed, "results": list(map(asdict, results))}))
    else:
        print(f"{killed} of {len(mutants)} mutants killed")
    return 0 if killed == len(mutants) else 1


def run_all(mutants: list[Mutant], max_seeds: int, workers: int, is_recorded: bool) -> list[MutantResult]:
    """Run the mutants in worker processes, printing progress to standard error."""
    results: list[MutantResult] = []
    with ProcessPoolExecutor(workers) as pool:
        for batch in pool.map(partial(run_mutant, max_seeds=max_seeds), mutants):
            results += batch
            if is_recorded and batch[0].status == "killed" and batch[0].seed not in (None, MUTANTS[batch[0].name].seed):
                record_seed(batch[0])
            for result in batch:
                run = f"n={result.validators}" + ("" if result.seed is None else f" seed={result.seed}")
                print(f"{result.name:34}{result.status:15}{run:15}{result.rule:5}{result.detail[:90]}", file=sys.stderr)
    return results


def record_seed(result: MutantResult) -> None:
    """Set the seed in the mutant's entry. The catalogue may need `ruff format` afterwards."""
    path = Path(catalogue.__file__)
    source = path.read_text(encoding="utf-8")
    calls = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call) and node.args)
    call = next(node for node in calls if ast.unparse(node).startswith(f"Mutant({result.name!r}"))
    entry = ast.get_source_segment(source, call) or ""
    rest = re.sub(r",\s*seed=\d+", "", entry)[:-1].rstrip().removesuffix(",")
    path.write_text(source.replace(entry, f"{rest}, seed={result.seed})"), encoding="utf-8")


def run_vectors(mutants: list[Mutant], files: list[VectorFile], as_json: bool) -> int:
    """Run the vectors under each mutant, print the results, and return the exit status."""
    controls = run_controls(files)
    broken = [str(control) for control in controls if not control.passed]
    for name in broken:
        print(f"fails without a mutant: {name}", file=sys.stderr)
    caught_by = {}
    for mutant in mutants:
        reaching = select_cases(mutant, controls)
        failing = find_failing_case(mutant, reaching)
        if failing is not None:
            caught_by[mutant.name] = str(failing)
        outcome = f"caught by {failing}" if failing else f"SURVIVED {len(reaching)} cases that call the edited function"
        print(f"{mutant.name:34}{mutant.rule:5}{outcome[:120]}", file=sys.stderr)

    targets = [mutant for mutant in mutants if mutant.rule.startswith(TARGET_RULES)]
    summary: dict[str, Json] = {"caught_by": caught_by, "failing_without_mutant": broken}
    for key, title, group in (("target", "voting, ordering and execution", targets), ("all", "all rules", mutants)):
        survivors = [mutant.name for mutant in group if mutant.name not in caught_by]
        caught = len(group) - len(survivors)
        summary[key] = {"mutants": len(group), "caught": caught, "survivors": survivors}
        if group and not as_json:
            print(f"{title}: {caught} of {len(group)} mutants caught ({caught / len(group):.1%})")
            print(f"  survivors: {', '.join(survivors) or 'none'}")
    if as_json:
        print(json.dumps(summary))
    return 0 if not broken and summary["target"]["caught"] >= TARGET_SHARE * len(targets) else 1


if __name__ == "__main__":
    sys.exit(main())
