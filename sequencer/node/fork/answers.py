"""The answers that a provider has given about the blocks up to a pin, which cannot change."""

from __future__ import annotations

from collections import OrderedDict

MAX_BYTES = 32 << 20
ENTRY_OVERHEAD_BYTES = 256
"""The bytes that are added to each answer's size, which also bounds the number of answers."""


class AnswerCache:
    """Holds encoded answers by their encoded queries, and forgets the least recently used ones first."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._answers: OrderedDict[bytes, bytes] = OrderedDict()
        self._free_bytes = max_bytes

    def get(self, query: bytes) -> bytes | None:
        """Return the answer to a query, or None if it is unknown."""
        if query in self._answers:
            self._answers.move_to_end(query)
        return self._answers.get(query)

    def add(self, query: bytes, answer: bytes) -> None:
        """Remember an answer, unless the query has one."""
        if query in self._answers:
            return
        self._answers[query] = answer
        self._free_bytes -= _measure(query, answer)
        while self._free_bytes < 0:
            self._free_bytes += _measure(*self._answers.popitem(last=False))


def _measure(query: bytes, answer: bytes) -> int:
    return ENTRY_OVERHEAD_BYTES + len(query) + len(answer)
