"""The sizes and limits of in-memory tables, from which tools detect unbounded growth and leaks (I11).

A *queue* must be empty whenever the node owes nothing. Other tables may stay filled, for example because they are
caches or hold what a faulty peer has sent. If such a table keeps a running count, it also reports its *miscount*, the
difference between that count and its contents.
"""

from typing import NamedTuple, TypeAlias

TableBounds: TypeAlias = dict[str, tuple[int, int]]
"""The current and maximum size of each in-memory table by name."""


class QueueBound(NamedTuple):
    """An entry of `TableBounds` whose size must return to zero."""

    size: int
    limit: int


def measure_miscount(*differences: int) -> QueueBound:
    """Return the bound of a miscount, given the difference between each running count and what it counts."""
    return QueueBound(sum(map(abs, differences)), limit=0)


def select_queue_sizes(bounds: TableBounds) -> dict[str, int]:
    """Return the sizes that must return to zero, by name."""
    return {name: bound.size for name, bound in bounds.items() if isinstance(bound, QueueBound)}
