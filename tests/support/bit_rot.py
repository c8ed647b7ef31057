"""Corrupt the snapshot files of running nodes, to test that state sync detects invalid chunks (R2f)."""

import threading
from collections.abc import Sequence
from pathlib import Path

CORRUPTED_OFFSET = (256 + 100) << 10
"""The offset of the corrupted byte, which is in the second chunk. A small file is corrupted in the middle."""
SCAN_SECONDS = 0.01


class BitRot:
    """A context manager that flips one bit in every existing and new snapshot, and restores the files on exit."""

    def __init__(self, homes: Sequence[Path]) -> None:
        self._directories = [home / "snapshots" for home in homes]
        self._corrupted_inodes: dict[Path, int] = {}
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> BitRot:
        self._scan()
        self._thread.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._stopped.set()
        self._thread.join()
        for path, inode in self._corrupted_inodes.items():
            if path.exists() and path.stat().st_ino == inode:
                _flip_bit(path)

    def _run(self) -> None:
        while not self._stopped.wait(SCAN_SECONDS):
            self._scan()

    def _scan(self) -> None:
        """Corrupt each new file once. The inode reveals a file that the node has replaced under the same name."""
        for directory in self._directories:
            for path in sorted(directory.glob("*.snapshot")):
                try:
                    inode = path.stat().st_ino
                    if self._corrupted_inodes.get(path) != inode:
                        _flip_bit(path)
                        self._corrupted_inodes[path] = inode
                except FileNotFoundError:  # The node pruned the snapshot during the scan.
                    continue


def _flip_bit(path: Path) -> None:
    with path.open("r+b") as file:
        offset = min(CORRUPTED_OFFSET, path.stat().st_size // 2)
        file.seek(offset)
        byte = file.read(1)
        file.seek(offset)
        file.write(bytes([byte[0] ^ 1]))
