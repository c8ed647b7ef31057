"""Track which data of real files has been synced, and work out what a power cut would leave of a directory.

The model promises only what POSIX does. A file keeps the data of its last sync, and a directory the names of its last
sync. Later data may be lost, cut short or torn, and a directory keeps all or none of its later changes.

SQLite and RocksDB sync most of their files where Python cannot see it, so those files survive. RocksDB's log follows
the model, and the block index, which does not sync its log, may fall back to its last checkpoint.
"""

import os
import random
import shutil
import stat
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple, TypeAlias

from sequencer.node.monitoring.logs import ABORT_LOG_FILE, EVENT_LOG_FILE, LOGGED_HEIGHT_FILE
from sequencer.node.store.block_store import INDEX_FILE
from sequencer.testing.devnet.node_output import LOG_FILE

SECTOR_BYTES = 512
TAIL_BYTES = 4_096
LOGS = (EVENT_LOG_FILE, ABORT_LOG_FILE, LOGGED_HEIGHT_FILE, LOG_FILE)
"""The files that survive whole, because they explain a failure and decide nothing in the protocol."""
_SQLITE_HEADER = b"SQLite format 3\0"
_SQLITE_SUFFIXES = ("-wal", "-shm", "-journal")
_ROCKSDB_MARKER = "CURRENT"

Image: TypeAlias = "dict[str, bytes | Image]"
"""The contents of a directory, by name."""


class CrashImage(NamedTuple):
    """What a crash leaves of a directory, and the part of that which a later power cut could not take."""

    visible: Image
    synced: Image


class _SyncedData(NamedTuple):
    """What a sync has made durable. Large files only grow, so the file itself still has all but the tail."""

    size: int
    tail: bytes


class FileSystem:
    """The synced state of all files and directories below `root`, by inode.

    Each file that it knows has a hard link in `root`, and each directory stays open. That preserves deleted files,
    and keeps the system from using their inodes again.
    """

    def __init__(self, root: Path) -> None:
        self._links = root / ".inodes"
        self._links.mkdir()
        self._device = self._links.stat().st_dev
        self._data: dict[int, _SyncedData] = {}
        self._names: dict[int, dict[str, int]] = {}
        self._directories: dict[int, int] = {}
        """The descriptor of each known directory."""
        self._unnamed: dict[int, int] = {}
        """The descriptor of each synced file that has no link yet."""
        self._linked: set[int] = set()

    def close(self) -> None:
        for descriptor in (*self._directories.values(), *self._unnamed.values()):
            os.close(descriptor)
        shutil.rmtree(self._links, ignore_errors=True)

    def sync(self, descriptor: int) -> None:
        """Make the data of an open file durable, or the names in an open directory."""
        status = os.fstat(descriptor)
        if status.st_dev != self._device:
            return
        if stat.S_ISDIR(status.st_mode):
            self._names[self._hold_directory(".", descriptor)] = self._list(descriptor)
            return
        if status.st_ino not in self._linked and status.st_ino not in self._unnamed:
            self._unnamed[status.st_ino] = os.dup(descriptor)
        size = os.lseek(descriptor, 0, os.SEEK_CUR) or status.st_size  # Only padding follows the writer's position.
        tail = b""
        with suppress(OSError):  # The file may be open only for writing.
            tail = os.pread(descriptor, min(size, TAIL_BYTES), max(0, size - TAIL_BYTES))
        self._data[status.st_ino] = _SyncedData(size, tail)

    def restore(self, directory: Path, image: CrashImage) -> None:
        """Replace a directory with an image of it."""
        self._forget(directory.stat().st_ino)
        shutil.rmtree(directory)
        _write_image(directory, image.synced, {})
        for path in (directory, *directory.rglob("*")):
            descriptor = os.open(path, os.O_RDONLY)
            try:
                self.sync(descriptor)
            finally:
                os.close(descriptor)
        _write_image(directory, image.visible, image.synced)

    def _forget(self, inode: int) -> None:
        for child in self._names.pop(inode, {}).values():
            self._forget(child)
        self._data.pop(inode, None)
        if inode in self._directories:
            os.close(self._directories.pop(inode))
        if inode in self._linked:
            self._linked.remove(inode)
            (self._links / str(inode)).unlink()

    def _hold_directory(self, name: str, parent: int | None) -> int:
        """Keep a directory open, and return its inode. `parent` is the descriptor to which `name` is relative."""
        inode = os.stat(name, dir_fd=parent).st_ino
        if inode not in self._directories:
            self._directories[inode] = os.open(name, os.O_RDONLY, dir_fd=parent)
        return inode

    def _list(self, directory: int) -> dict[str, int]:
        """Return the inode of each name that a directory has now, and keep them all from being deleted."""
        inodes = {}
        with suppress(FileNotFoundError):  # The directory may have been deleted.
            for name in os.listdir(directory):
                status = os.stat(name, dir_fd=directory, follow_symlinks=False)
                inodes[name] = status.st_ino
                if stat.S_ISDIR(status.st_mode):
                    self._hold_directory(name, directory)
                elif status.st_ino not in self._linked:
                    os.link(name, self._links / str(status.st_ino), src_dir_fd=directory)
                    self._linked.add(status.st_ino)
                    if status.st_ino in self._unnamed:
                        os.close(self._unnamed.pop(status.st_ino))
        return inodes

    def read_image(self, directory: Path, power_cut: random.Random | None = None) -> CrashImage:
        """Return what a kill leaves of a directory or, given a generator, what a power cut leaves.

        Half of the power cuts lose everything that has not been synced.
        """
        read = partial(self._read_directory, self._hold_directory(str(directory), None))
        if power_cut is None:
            return CrashImage(visible=read(1, random.Random(0)), synced=read(0, random.Random(0)))
        image = read(power_cut.choice((0, 0.5)), power_cut)
        return CrashImage(visible=image, synced=image)

    def _read_directory(self, inode: int, survival: float, generator: random.Random) -> Image:
        """Return a directory in which each unsynced change is kept with the probability `survival`."""
        present = self._list(self._directories[inode])
        if _ROCKSDB_MARKER in present:
            return self._read_rocksdb(self._directories[inode], survival)
        names = dict(present)
        if generator.random() >= survival:
            synced = self._names.get(inode, {})
            names = {name: child for name, child in synced.items() if not name.endswith(_SQLITE_SUFFIXES)}
            for name, child in present.items():
                if name.startswith(LOGS) or name.endswith(_SQLITE_SUFFIXES) or f"{name}-wal" in present:
                    names[name] = child
            names.pop(f"{INDEX_FILE}-wal", None)
        image: Image = {}
        for name, child in sorted(names.items()):
            if child in self._directories:
                image[name] = self._read_directory(child, survival, generator)
            elif not name.endswith("-shm"):
                data = (self._links / str(child)).read_bytes()
                is_safe = name.startswith(LOGS) or name.endswith(_SQLITE_SUFFIXES) or data.startswith(_SQLITE_HEADER)
                image[name] = data if is_safe or survival == 1 else self._draw_data(child, data, survival, generator)
        return image

    def _draw_data(self, inode: int, data: bytes, survival: float, generator: random.Random) -> bytes:
        size, tail = self._data.get(inode, _SyncedData(0, b""))
        tail_start = size - len(tail)
        synced = data[:tail_start].ljust(tail_start, b"\0") + tail  # An unsynced truncation must not move the tail.
        if generator.random() >= survival:
            return synced
        written = len(data.rstrip(b"\0"))
        start = generator.randint(size if data.startswith(synced) else 0, max(size, written))
        torn = data[:start] + bytes(SECTOR_BYTES) + data[start + SECTOR_BYTES :]
        return generator.choice((data, data[:start], torn[: len(data)]))

    def _read_rocksdb(self, directory: int, survival: float) -> Image:
        """Read a database until two readings agree, because its own threads may be compacting it."""
        previous: Image | None = None
        while True:
            image: Image = {}
            for name, inode in self._list(directory).items():
                data = (self._links / str(inode)).read_bytes()
                if name.endswith(".log") and survival < 1:
                    data = data[: self._data.get(inode, _SyncedData(0, b"")).size]
                image[name] = data
            if image == previous:
                return image
            previous = image


def _write_image(directory: Path, image: Image, previous: Image) -> None:
    """Change a directory from `previous` to `image`. A file that has only grown keeps its inode."""
    directory.mkdir(mode=0o700, exist_ok=True)
    for name in previous.keys() - image.keys():
        if isinstance(previous[name], bytes):
            (directory / name).unlink()
        else:
            shutil.rmtree(directory / name)
    for name, contents in image.items():
        path = directory / name
        earlier = previous.get(name)
        if not isinstance(contents, bytes):
            _write_image(path, contents, earlier if isinstance(earlier, dict) else {})
        elif contents != earlier:
            if isinstance(earlier, bytes) and not contents.startswith(earlier):
                path.unlink()
            path.touch(mode=0o600)
            path.write_bytes(contents)
