"""The SQLite file in which all nodes of a devnet keep the values of one upstream.

The first answer for a key wins, and is committed before any node uses it. The nodes therefore agree whatever the
provider says. Nothing is evicted, because a restart executes blocks again.
"""

import sqlite3
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from sequencer.api.file_lookups import ensure_directory, is_file
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import LocalError, StoreError
from sequencer.protocol.ethereum.pin import PIN_KEY, Pin

MAX_PAGES = 1 << 20
"""Limits the file to 4 GiB."""
MAX_REMEMBERED = 16_384
"""The values that a node keeps in memory. Each has at most 1 KiB."""
LOCK_SECONDS = 30
_INSERT = "INSERT OR IGNORE INTO entries VALUES (?, ?)"


def get_cache_path(directory: Path, pin: Pin) -> Path:
    """Return the path of the file that caches the upstream's state at a pinned block."""
    return directory / f"{pin.chain_id}-{pin.number}-{pin.hash.hex()}.sqlite"


def create_cache(directory: Path, pin: Pin) -> None:
    """Create the cache file for a pinned block unless it exists, or raise `StoreError`."""
    with _wrap_errors(path := get_cache_path(directory, pin)):
        ensure_directory(directory, parents=True)
        with closing(sqlite3.connect(path, timeout=LOCK_SECONDS)) as db, db:
            db.execute("PRAGMA journal_mode = WAL")
            db.execute("CREATE TABLE IF NOT EXISTS entries (key TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID")
            db.execute(_INSERT, (PIN_KEY, encode(pin.identity)))


@contextmanager
def _wrap_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except (sqlite3.Error, OSError) as error:
        remedy = "if it is damaged or full, delete it and start a new devnet"
        raise StoreError(f"cannot use the fork's cache {path}: {error}; {remedy}", check="fork.cache") from error


class UpstreamCache:
    """Reads and writes the file in which a devnet's nodes cache the state of an upstream chain.

    Any thread may use it, and each method may raise `StoreError`.
    """

    def __init__(self, directory: Path, pin: Pin, is_synced: bool = True) -> None:
        """Open the cache, or raise `LocalError` if it is missing. With `is_synced`, entries survive a power loss."""
        path = get_cache_path(directory, pin).resolve()
        self._path = path
        if not is_file(path):
            raise LocalError(f"the fork's cache {path} is missing; restore it, or start a new devnet in another --home")
        self._remembered: dict[str, bytes] = {}
        self._read_lock = threading.Lock()
        self._write_lock = threading.Lock()
        with _wrap_errors(path), ExitStack() as opened:
            self._reader, self._writer = (
                opened.enter_context(closing(sqlite3.connect(path, timeout=LOCK_SECONDS, check_same_thread=False)))
                for _ in range(2)
            )
            self._writer.execute(f"PRAGMA synchronous = {'FULL' if is_synced else 'NORMAL'}")
            self._writer.execute(f"PRAGMA max_page_count = {MAX_PAGES}")
            if self.get(PIN_KEY) != encode(pin.identity):
                raise sqlite3.DataError("it belongs to another block")
            self._opened = opened.pop_all()

    def get(self, key: str) -> bytes | None:
        """Return a key's value, or None if no node has loaded it."""
        if (value := self._remembered.get(key)) is None:
            with self._read_lock, _wrap_errors(self._path):
                rows = self._reader.execute("SELECT value FROM entries WHERE key = ?", (key,)).fetchall()
            if rows:
                if len(self._remembered) >= MAX_REMEMBERED:
                    self._remembered.clear()
                value = rows[0][0]
                self._remembered[key] = value
        return value

    def add(self, entries: Mapping[str, bytes]) -> None:
        """Atomically store the entries whose keys are new. This waits for the disk and for other nodes."""
        with self._write_lock, _wrap_errors(self._path), self._writer:
            self._writer.executemany(_INSERT, entries.items())

    def close(self) -> None:
        with self._read_lock, self._write_lock:
            self._opened.close()
