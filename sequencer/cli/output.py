"""Print results to stdout and diagnostics to stderr.

rich adds colour on terminals and honours NO_COLOR. Output is never wrapped, truncated or parsed as markup, so ids
and commands can be copied or piped intact.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, TextIO

if TYPE_CHECKING:
    from rich.text import Text


def print_line(text: str | Text = "", style: str | None = None, stream: TextIO | None = None) -> None:
    """Print and flush text in a rich style such as `bold red`, to stdout by default."""
    from rich.console import Console

    console = Console(file=stream, soft_wrap=True, markup=False, highlight=False, emoji=False)
    # If rich wrote directly, a broken pipe would exit with code 1, which means a failed check.
    with console.capture() as capture:
        console.print(text, style=style)
    print(capture.get(), end="", file=stream, flush=True)


def print_diagnostic(text: str, style: str | None = None) -> None:
    """Print progress or an error to stderr."""
    print_line(text, style, sys.stderr)


def print_json(value: object) -> None:
    """Print and flush one line of JSON."""
    print(json.dumps(value, separators=(",", ":")), flush=True)


def print_result(result: Mapping[str, object], as_json: bool = False, indent: str = "") -> None:
    """Print a result as one JSON line, or as aligned names and values."""
    if as_json:
        print_json(result)
        return
    from rich.text import Text

    width = max(map(len, result), default=0)
    for name, value in result.items():
        print_line(Text.assemble(indent, (name.ljust(width), "bold"), "  ", _format_value(value)))


def _format_value(value: object) -> str:
    if value in (None, "", []):
        return "-"
    if isinstance(value, list):
        return ", ".join(map(_format_value, value))
    return value if isinstance(value, str) else json.dumps(value)
