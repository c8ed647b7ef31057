"""Shrink an input by leaving out parts of it for as long as it still fails."""

from collections.abc import Callable
from typing import TypeAlias

PartId: TypeAlias = tuple[int, ...]
"""The indices of a part and of the parts that contain it, outermost first."""
MAX_ATTEMPTS = 400


def shrink(parts: list[PartId], attempt: Callable[[frozenset[PartId]], list[PartId] | None]) -> None:
    """Try to omit ever smaller runs of parts, outer and later ones first, in at most `MAX_ATTEMPTS` attempts.

    `attempt` tries the input without the given parts. It returns the remaining parts if that input is smaller and still
    fails, and otherwise None.
    """
    omitted: frozenset[PartId] = frozenset()
    attempts = 0
    while True:
        before = omitted
        for depth in sorted({len(part) for part in parts}):
            size = len(parts) + 1
            while size > 1:
                level = [part for part in reversed(parts) if len(part) == depth]
                size = max(1, min(size, len(level)) // 2)
                for start in range(0, len(level), size):
                    if attempts == MAX_ATTEMPTS:
                        return
                    attempts += 1
                    candidate = omitted.union(level[start : start + size])
                    if (remaining := attempt(candidate)) is not None:
                        omitted = candidate
                        parts = remaining
        if omitted == before:
            return
