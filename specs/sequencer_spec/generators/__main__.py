"""Write the vector files of the named handlers. Without names, write all of them and the coverage table."""

import sys

from sequencer_spec.generators.binding import classify
from sequencer_spec.generators.case import render_vectors
from sequencer_spec.generators.coverage import read_coverage
from sequencer_spec.generators.discovery import find_handlers
from sequencer_spec.generators.requirements import SPECS


def main(names: list[str]) -> None:
    """Generate the files, and print the requirements that still need attention."""
    handlers = find_handlers()
    unknown = sorted(set(names) - set(handlers))
    if unknown:
        sys.exit(f"unknown handler {unknown[0]}; choose from {', '.join(handlers)}")
    (SPECS / "vectors").mkdir(exist_ok=True)
    for name in names or handlers:
        (SPECS / "vectors" / f"{name}.json").write_text(render_vectors(handlers[name], classify))
    coverage = read_coverage()
    if not names:
        (SPECS / "coverage.md").write_text(coverage.render())
    for problem, ids in (("uncovered", coverage.list_uncovered()), ("unknown", coverage.list_unknown())):
        if ids:
            print(f"{problem}:", *ids)


if __name__ == "__main__":
    main(sys.argv[1:])
