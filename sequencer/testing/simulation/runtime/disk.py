"""A disk that can lose power, below the node's own store.

The store reads and writes ordinary files in a temporary directory, which plays the part of the page cache. No sync
reaches the operating system. Instead, a sync of a file copies its new bytes to memory, and a sync of a directory does
the same for its names. A power loss resets the directory to that copy, plus a random part of what was not synced.

The store only appends to files or replaces them, and the disk relies on this. New directories are durable at once.
"""

import errno
import os
import random
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from sequencer.api.durable_files import TEMPORARY_SUFFIX
from sequencer.node.store.block_store import INDEX_FILE
from sequencer.node.store.disk import Disk, wrap_os_errors
from sequencer.node.store.node_store import LOCK_FILE
from sequencer.testing.simulation.runtime.crash_points import Survival

SECTOR_BYTES = 512
"""The unit in which a disk writes atomically."""
INDEX_ROLLBACK_SHARE = 0.25
"""The share of power losses in which SQLite loses its write-ahead log, which it does not sync at a commit."""


class DurableChange(NamedTuple):
    """Bytes that have become durable at the end of a file. `data` is None if the file's deletion has."""

    path: Path
    data: bytes | None


class SimulatedDisk(Disk):
    """Tracks what is durable in the directory `root`."""

    padding_bytes = 4 << 10
    protects_index = False
    """Whether the block index has a checksum. No fault alters its rows, and the checksum would double its cost."""

    def __init__(self, root: Path) -> None:
        super().__init__()
        self.root = root
        self.changes: deque[DurableChange] = deque()
        """What has become durable, in order. The reader removes the entries."""
        self.should_fail: Callable[[], bool] | None = None
        """If set, it decides before each sync whether the power fails. All later syncs then fail as well."""
        self.has_failed = False
        self.lost_bytes = 0
        """The number of unsynced bytes that power losses have destroyed."""
        self._synced: dict[Path, bytearray] = {}
        """The synced content of each file, by its current name."""
        self._durable: dict[Path, bytearray] = {}
        """The same objects, by the names that they had at the last sync of their directory."""

    def sync(self, descriptor: int, path: Path) -> None:
        self._check_power()
        self.sync_count += 1
        content = self._synced.setdefault(path, bytearray())
        end = os.lseek(descriptor, 0, os.SEEK_CUR)  # Only padding follows the writer's position.
        del content[end:]
        self._extend(path, os.pread(descriptor, end - len(content), len(content)))

    def sync_directory(self, directory: Path) -> None:
        with wrap_os_errors("sync", directory):
            self._check_power()
        self._commit_names(directory)

    def rename(self, source: Path, target: Path) -> None:
        super().rename(source, target)
        self._synced[target] = self._synced.pop(source, bytearray())

    def _check_power(self) -> None:
        if self.has_failed or (self.should_fail is not None and self.should_fail()):
            self.has_failed = True
            raise OSError(errno.EIO, "the simulated disk has lost power")

    def _has_durable_name(self, path: Path) -> bool:
        return path in self._durable and self._durable[path] is self._synced.get(path)

    def _extend(self, path: Path, data: bytes) -> None:
        content = self._synced[path]
        content += data
        if data and self._durable.get(path) is content:
            self.changes.append(DurableChange(path, data))

    def _commit_names(self, directory: Path) -> None:
        present = _list_files(directory)
        for path in present:
            content = self._synced.setdefault(path, bytearray())
            if self._durable.get(path) is not content:
                self._durable[path] = content
                self.changes.append(DurableChange(path, bytes(content)))
        for path in sorted(set(self.list_durable(directory)).difference(present)):
            del self._durable[path]
            self._synced.pop(path, None)
            self.changes.append(DurableChange(path, None))

    def list_durable(self, directory: Path) -> list[Path]:
        """Return the files of a directory that are certain to exist after a power loss, unless they were deleted."""
        name = str(directory)
        return sorted((path for path in self._durable if str(path).rpartition(os.sep)[0] == name), key=str)

    def read_durable(self, path: Path) -> bytes:
        """Return the synced content of one of those files."""
        return bytes(self._durable[path])

    def lose_power(self, close_files: Callable[[], None], survival: Survival, rng: random.Random) -> None:
        """Reset the files to what a power loss leaves. Whatever `close_files` writes is discarded."""
        directories = [self.root, *sorted(path for path in self.root.iterdir() if path.is_dir())]
        cached = {path: path.read_bytes() for directory in directories for path in _list_files(directory)}
        index_files = [self.root / INDEX_FILE]
        if rng.random() >= INDEX_ROLLBACK_SHARE:
            index_files.append(self.root / f"{INDEX_FILE}-wal")
        index = {path: path.read_bytes() for path in index_files if path.exists()}
        close_files()
        for directory in sorted(
            {
                path.parent
                for path in {*cached, *self._durable}
                if path not in cached or not self._has_durable_name(path)
            }
        ):
            if survival is not Survival.NOTHING and rng.random() < 0.5:
                self._commit_names(directory)
        for path, data in cached.items():
            if self._has_durable_name(path):
                self._extend(path, self._draw_surviving(data[len(self._durable[path]) :], survival, rng))
            else:
                path.unlink()
        for path, content in (index | self._durable).items():
            path.write_bytes(content)
        self._synced = dict(self._durable)
        self.should_fail = None
        self.has_failed = False

    def _draw_surviving(self, unsynced: bytes, survival: Survival, rng: random.Random) -> bytes:
        """Return what remains of the unsynced end of a file, which may include padding."""
        written = len(unsynced.rstrip(b"\0"))
        if not written or (survival is Survival.PREFIX and rng.random() < 0.5):
            return unsynced
        start = 0 if survival is Survival.NOTHING else rng.randrange(written)
        end = written
        if survival is Survival.TORN:
            end = min(written, start + rng.randint(1, SECTOR_BYTES))  # A write can begin anywhere in a sector.
        self.lost_bytes += end - start
        if end == written and rng.random() < 0.5:  # The file's new size is lost too.
            return unsynced[:start]
        return unsynced[:start] + bytes(end - start) + unsynced[end:]

    def flip_bit(self, path: Path, offset: int, bit: int) -> None:
        """Damage a synced byte. The file may be open."""
        content = self._durable[path]
        content[offset] ^= 1 << bit
        with path.open("r+b") as file:
            os.pwrite(file.fileno(), content[offset : offset + 1], offset)

    def truncate(self, path: Path, size: int) -> None:
        """Lose the end of a closed file, although it was synced."""
        del self._durable[path][size:]
        os.truncate(path, size)

    def delete(self, pattern: str) -> None:
        """Durably delete the closed files that match a glob pattern relative to `root`."""
        for path in sorted(self.root.glob(pattern)):
            path.unlink()
            self._commit_names(path.parent)


def _list_files(directory: Path) -> list[Path]:
    """Return a directory's files, except SQLite's and those whose content means nothing after a restart."""
    with os.scandir(directory) as entries:
        names = sorted(entry.name for entry in entries if entry.is_file())
    return [
        directory / name
        for name in names
        if not name.startswith((INDEX_FILE, LOCK_FILE)) and not name.endswith(TEMPORARY_SUFFIX)
    ]
