"""A dictionary in place of the state database, with injectable crashes and damage."""

from collections.abc import Iterable

from sequencer.node.store.database import Record


class SimulatedDatabase:
    """An in-memory `Database` that can lose unsynced writes and return damaged values."""

    def __init__(self) -> None:
        self.records: dict[bytes, bytes] = {}
        self.damaged: set[bytes] = set()
        """The keys whose values have a flipped bit until they are written again."""
        self.shows_damage = False
        """Whether reads return damaged values.

        It is set only while a replica runs, because the checkers read its trees too.
        """
        self.unsynced: list[list[Record]] = []
        """The previous values of each write since the last sync."""

    def read(self, key: bytes) -> bytes | None:
        value = self.records.get(key)
        if value and self.shows_damage and key in self.damaged:
            return value[:-1] + bytes([value[-1] ^ 1])
        return value

    def write(self, records: Iterable[Record]) -> None:
        self.unsynced.append([self._put(*record) for record in records])

    def sync(self) -> None:
        self.unsynced.clear()

    def crash(self, kept: int) -> None:
        """Undo the unsynced writes after the first `kept`."""
        for previous in reversed(self.unsynced[kept:]):
            for record in reversed(previous):
                self._put(*record)
        self.sync()

    def _put(self, key: bytes, value: bytes | None) -> Record:
        previous = self.records.pop(key, None)
        self.damaged.discard(key)
        if value is not None:
            self.records[key] = value
        return key, previous
