"""Remember across restarts that a node has not caught up since its store was empty.

A partly filled store looks like an intact one, but may lack states that the node has served before it lost its disk.
"""

from __future__ import annotations

from pathlib import Path

from sequencer.node.store.disk import Disk

INITIAL_SYNC_FILE = "initial_sync"


class InitialSyncMarker:
    """A file that exists from a start without blocks until the node has caught up. Its methods block."""

    def __init__(self, home: Path, disk: Disk, *, is_store_empty: bool) -> None:
        self._path = home / INITIAL_SYNC_FILE
        self._disk = disk
        self.was_interrupted = self._path.exists() and not is_store_empty
        """Whether an earlier run has stopped during the initial sync."""
        if is_store_empty:
            disk.replace(self._path, b"")

    def remove(self) -> None:
        """Record that the node has caught up."""
        self._path.unlink(missing_ok=True)
        self._disk.sync_directory(self._path.parent)
