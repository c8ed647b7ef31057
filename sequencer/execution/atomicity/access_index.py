"""Find which unsettled items of one rollup a new item rests on, without running any of them. # A7 A9

Per key the last unsettled writer and the unsettled readers after it are known; an item without
an access set writes every key. So what is found is the same on every node, and finding
it costs as much as the new item has keys, however many items wait.
"""

from __future__ import annotations

from collections.abc import Mapping
from operator import attrgetter
from typing import TypeAlias

from sequencer.execution.atomicity.pending_item import Participant
from sequencer.types.bundle import AccessMode

_OrderedSet: TypeAlias = dict[Participant, None]
"""A set that keeps the order of the log."""


class AccessIndex:
    """The unsettled items of one rollup by the keys that they declare."""

    def __init__(self) -> None:
        self._writers: dict[str, Participant] = {}
        """Last writer of a key, if no `_whole` came after it."""
        self._readers: dict[str, _OrderedSet] = {}
        """Readers of a key after its last writer."""
        self._whole: Participant | None = None
        """Last item without an access set; the tables hold only what came after it."""
        self._key_counts: dict[Participant, int] = {}
        """Items in the tables, in log order, each with the number of keys under which it is listed."""

    @property
    def key_count(self) -> int:
        """Keys under which an item is listed."""
        return len(self._writers) + len(self._readers)

    def find_ancestors(self, access: Mapping[str, AccessMode] | None) -> list[Participant]:
        """Return the direct ancestors of an item with this access set (None: every key), in log order."""
        found: _OrderedSet = {}
        if access is None:
            self._find_all(found)
        else:
            for key, mode in access.items():
                self._find_key(key, mode, found)
        return sorted(found, key=attrgetter("position")) if len(found) > 1 else list(found)

    def has_conflict(self, access: Mapping[str, AccessMode] | None) -> bool:
        """Tell whether `find` would return anything; looks at each key once, however many items it has."""
        if access is None:
            return self._whole is not None or bool(self._key_counts)
        is_whole = self._whole is not None
        return any(
            is_whole or key in self._writers or (mode is AccessMode.WRITE and key in self._readers)
            for key, mode in access.items()
        )

    def _find_all(self, found: _OrderedSet) -> None:
        if self._whole is not None:
            found[self._whole] = None
        found.update(dict.fromkeys(self._key_counts))

    def _find_key(self, key: str, mode: AccessMode, found: _OrderedSet) -> None:
        writer = self._writers.get(key, self._whole)
        if writer is not None:
            found[writer] = None
        # mutant: write_overtakes_read
        if mode is AccessMode.WRITE and key in self._readers:
            found.update(self._readers[key])

    def add(self, place: Participant) -> None:
        """List an item that stands after all that are listed."""
        if place.access is None:
            self._whole = place
            self._writers.clear()
            self._readers.clear()
            self._key_counts.clear()
            return
        for key, mode in place.access.items():
            if mode is AccessMode.WRITE:
                self._unlist(key)
                self._writers[key] = place
            else:
                self._readers.setdefault(key, {})[place] = None
        if place.access:
            self._key_counts[place] = len(place.access)

    def _unlist(self, key: str) -> None:
        """Forget who is listed under a key, for the next writer stands for them."""
        overtaken, counts = self._readers.pop(key, {}), self._key_counts
        writer = self._writers.pop(key, None)
        for place in overtaken if writer is None else (writer, *overtaken):
            left = counts[place] - 1
            if left:
                counts[place] = left
            else:
                del counts[place]

    def remove(self, place: Participant) -> None:
        """Forget an item that is settled; then all that it rested on is settled too."""
        if self._whole is place:
            self._whole = None
        for key, mode in (place.access or {}).items():
            if mode is AccessMode.READ:
                self._remove_reader(key, place)
            elif self._writers.get(key) is place:
                del self._writers[key]
        self._key_counts.pop(place, None)

    def _remove_reader(self, key: str, place: Participant) -> None:
        readers = self._readers.get(key)
        if readers is not None:
            readers.pop(place, None)
            if not readers:
                del self._readers[key]
