"""Print a Markdown table of the simulator checkers, mutants and tests that cover each rule of the specification.

    uv run python scripts/rule_coverage.py

A checker covers a rule if it reports violations under the rule's id. A test covers a rule if the id is in its name.
"""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

from sequencer.simulation.mutants.catalogue import MUTANTS

ROOT = Path(__file__).resolve().parents[1]
RULE_ID = re.compile(r"(?<![A-Za-z0-9])[GLPVCFTODREXAI][1-4]?\db?(?![A-Za-z0-9])")  # P50 and P99 are percentiles.


def read_rules() -> list[tuple[str, str]]:
    """Return the id and title of every rule in the specification."""
    heading = re.compile(rf"^#+ ({RULE_ID.pattern}) · (.+)", re.MULTILINE)
    return [rule for path in sorted(ROOT.glob("specs/*.md")) for rule in heading.findall(path.read_text())]


def main() -> None:
    checkers = {
        f"{package}/{path.stem}": path.read_text()
        for package in ("checkers", "external")
        for path in sorted(ROOT.glob(f"sequencer/simulation/{package}/**/*.py"))
    }
    names = (name for path in ROOT.glob("tests/**/*.py") for name in re.findall(r"def test_\w+", path.read_text()))
    tests = Counter(rule for name in names for rule in RULE_ID.findall(name))
    mutants = Counter(rule for mutant in MUTANTS.values() for rule in {mutant.rule, *mutant.killed_by[:1]})
    print("| Rule | Checkers | Mutants | Tests |\n|---|---|--:|--:|")
    for rule, title in read_rules():
        reporting = ", ".join(name for name, source in checkers.items() if f'"{rule}"' in source)
        print(f"| {rule} {title} | {reporting} | {mutants[rule]} | {tests[rule]} |")


if __name__ == "__main__":
    main()
