"""Describe requests about the past, whose answers never change."""

import random
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from typing import Any

UNKNOWN: Any = object()
"""Stands for a result that the blocks do not determine. It is only compared between nodes."""


@dataclass(slots=True)
class Read:
    """A request, what the blocks say about its result, and the first answer that a node has given."""

    method: str
    parameters: object
    expected: Any = UNKNOWN
    """The result. Its objects may have further members."""
    may_fail: bool = False
    """Whether an error is a correct answer too, provided that all nodes give it."""
    needs_all_blocks: bool = False
    """Whether the answer may lie before the blocks from which the read was drawn."""
    varying: frozenset[str] = frozenset()
    """The members, at any depth, in which correct nodes may differ, such as the signers of a certificate."""
    first_node: str = ""
    first_answer: Any = None

    def __str__(self) -> str:
        return f"{self.method}({self.parameters})"


def draw_by_shape[T](
    generator: random.Random, candidates: Iterable[T], get_shape: Callable[[T], Hashable], count: int
) -> list[T]:
    """Return up to `count` candidates with different shapes, so that a rare shape is as likely as a common one."""
    groups: defaultdict[Hashable, list[T]] = defaultdict(list)
    for candidate in candidates:
        groups[get_shape(candidate)].append(candidate)
    return [generator.choice(group) for group in generator.sample(list(groups.values()), min(count, len(groups)))]


def omit(value: Any, names: frozenset[str]) -> Any:
    """Return a JSON value without the members that have these names, at any depth."""
    if names and isinstance(value, dict):
        return {name: omit(member, names) for name, member in value.items() if name not in names}
    if names and isinstance(value, list):
        return [omit(element, names) for element in value]
    return value
