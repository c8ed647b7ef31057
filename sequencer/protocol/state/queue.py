"""A first-in, first-out queue that is stored in a state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from sequencer.protocol.state.journal import Journal


class StateQueue(NamedTuple):
    """A queue in the keys `<name>/<position>`, from position `<name>/head` up to but excluding `<name>/tail`."""

    journal: Journal
    name: str

    def push(self, value: bytes) -> None:
        self.journal.set(f"{self.name}/{self.journal.get_amount(f'{self.name}/tail')}", value)
        self.journal.add(f"{self.name}/tail", 1)

    def peek(self) -> bytes | None:
        value = self.journal.get(f"{self.name}/{self.journal.get_amount(f'{self.name}/head')}")
        return value if isinstance(value, bytes) else None

    def iterate(self) -> Iterator[bytes]:
        head, tail = (self.journal.get_amount(f"{self.name}/{end}") for end in ("head", "tail"))
        return (bytes(self.journal.get(f"{self.name}/{position}") or b"") for position in range(head, tail))

    def pop(self) -> None:
        self.journal.set(f"{self.name}/{self.journal.get_amount(f'{self.name}/head')}", None)
        self.journal.add(f"{self.name}/head", 1)
