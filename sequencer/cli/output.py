"""Print results to stdout and diagnostics to stderr.

rich adds colour on terminals and honours NO_COLOR. Output is never wrapped, truncated or parsed as markup, so ids
and commands can be copied or piped intact.
"""

from __future__ import annotations

import io
import json
import os
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, TextIO

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer
    from rich.text import Text

STDERR_DESCRIPTOR = 2


class _BestEffortFile(io.FileIO):
    def write(self, data: ReadableBuffer, /) -> int:
        try:
            return super().write(data)
        except OSError:
            return memoryview(data).nbytes


def prepare_standard_streams() -> None:
    """Keep closed streams, unencodable text and an unwritable stderr from stopping a command."""
    # A data file could otherwise get the number of a closed stream and receive its output.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= STDERR_DESCRIPTOR:
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    sys.stdin = sys.stdin or os.fdopen(0, closefd=False)
    sys.stdout = sys.stdout or os.fdopen(1, "w", closefd=False)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    if sys.stderr is sys.__stderr__:  # A caller's redirection stays in place.
        file = _BestEffortFile(STDERR_DESCRIPTOR, "w", closefd=False)
        sys.stderr = io.TextIOWrapper(file, errors="backslashreplace", line_buffering=True)


def print_line(text: str | Text = "", style: str | None = None, stream: TextIO | None = None) -> None:
    """Print and flush text in a rich style such as `bold red`, to stdout by default."""
    if style is None and isinstance(text, str) and text.replace("\n", "").isprintable():
        print(text, file=stream, flush=True)  # rich would change nothing, and a devnet prints for every transaction.
        return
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
