"""A first-in, first-out queue that is stored in a state."""

from collections.abc import Iterator
from typing import NamedTuple

from sequencer.protocol.state.journal import Journal


class StateQueue(NamedTuple):
    """A queue in the keys `<name>/<position>`, from position `<name>/head` up to but excluding `<name>/tail`."""

    journal: Journal
    name: str

    @property
    def head(self) -> int:
        return self.journal.get_amount(f"{self.name}/head")

    @property
    def tail(self) -> int:
        return self.journal.get_amount(f"{self.name}/tail")

    def push(self, value: bytes) -> None:
        self.set(self.tail, value)
        self.journal.add(f"{self.name}/tail", 1)

    def set(self, position: int, value: bytes) -> None:
        self.journal.set(f"{self.name}/{position}", value)

    def peek(self) -> bytes | None:
        value = self.journal.get(f"{self.name}/{self.head}")
        return value if isinstance(value, bytes) else None

    def iterate(self) -> Iterator[bytes]:
        return (bytes(self.journal.get(f"{self.name}/{position}") or b"") for position in range(self.head, self.tail))

    def pop(self) -> None:
        self.journal.set(f"{self.name}/{self.head}", None)
        self.journal.add(f"{self.name}/head", 1)
