"""Format measurements as Markdown tables."""

from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

from sequencer.cli.output import print_diagnostic
from sequencer.protocol.errors import SequencerError

Row: TypeAlias = Mapping[str, object]
"""The cells of one row by the titles of their columns. None leaves a cell empty."""


def format_table(rows: Sequence[Row]) -> str:
    """Return a table with the columns of the first row. Numbers are rounded and aligned to the right."""
    rule = "|" + "".join("---|" if isinstance(cell, str) else "--:|" for cell in rows[0].values())
    lines = [list(rows[0]), *([_format_cell(row.get(title)) for title in rows[0]] for row in rows)]
    header, *body = (f"| {' | '.join(cells)} |" for cells in lines)
    return "\n".join([header, rule, *body])


def print_table(measure: Callable[[], str]) -> int:
    """Print a benchmark's table or its error, and return the exit status."""
    try:
        print(measure())
    except SequencerError as error:
        print_diagnostic(f"error: {error}", "red")
        return 1
    return 0


def _format_cell(cell: object) -> str:
    if isinstance(cell, int | float):
        return f"{cell:,.0f}" if abs(cell) >= 20 else f"{round(cell, 1 if abs(cell) >= 1 else 2):g}"
    return "" if cell is None else str(cell)
