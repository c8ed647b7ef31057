"""Load the loops with which the guide to errors tries again after a timeout."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from tests.support.guides import read_blocks


def load_retry_loops(between_attempts: Callable[[], object]) -> dict[str, Any]:
    """Return the guide's functions by name. They call `between_attempts` wherever they would pause."""
    names: dict[str, Any] = {}
    for block in read_blocks("errors", "Trying again after a timeout", "python"):
        exec(block, names)
    names["time"] = SimpleNamespace(sleep=lambda seconds: between_attempts())
    return names
