"""The final blocks of a rollup, which an executor stores before its execution client sees them (A37).

A client may lose its recent blocks when it is killed, and the sequencer may have pruned their items by then.
"""

import sqlite3
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from sequencer.api.file_lookups import exists
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.execution_api import ClientBlock
from sequencer.protocol.items.stored_bundles import decode_stored
from sequencer.protocol.primitives import Digest

BLOCKS_FILE = "payloads.sqlite"
MAX_PAGE_BYTES = 1 << 20
MAX_PAGE_BLOCKS = 256
_COLUMNS = "(number INTEGER PRIMARY KEY, hash BLOB NOT NULL, data BLOB NOT NULL, failed BLOB)"
_SCHEMA = f"""
    CREATE TABLE IF NOT EXISTS blocks {_COLUMNS};
    CREATE TABLE IF NOT EXISTS staged {_COLUMNS};
    CREATE TABLE IF NOT EXISTS unfinished (inputs BLOB NOT NULL);
"""


class StoredRollupBlock(NamedTuple):
    """A final block with its result."""

    number: int
    hash: Digest
    data: bytes
    """The block in its adapter's format."""
    failed: Digest | None = None
    """The id of the first bundle that has failed in it. This is unknown for a downloaded block."""


class RollupBlockStore:
    """Stores a rollup's blocks, from 1 to `last_number`.

    The methods block, are thread-safe and may raise `StoreError`.

    A block is *unfinished* from the moment that its inputs are stored until the client has reported its result.
    Downloaded blocks are verified from the newest to the oldest. They are *staged* until they reach the stored ones.
    """

    def __init__(self, path: Path, first_hash: Digest) -> None:
        self._path = path
        self._first_hash = first_hash
        self._lock = threading.Lock()
        self._connection = sqlite3.connect(path, check_same_thread=False)
        with self._transaction() as database:
            database.execute("PRAGMA journal_mode = WAL")
            database.execute("PRAGMA synchronous = FULL")
            database.executescript(f"BEGIN; {_SCHEMA} COMMIT;")
            self.last_number: int = database.execute("SELECT max(number) FROM blocks").fetchone()[0] or 0

    def close(self) -> None:
        with self._lock:
            self._connection.close()

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        try:
            with self._lock, self._connection:
                yield self._connection
        except sqlite3.Error as error:
            raise StoreError(f"{self._path}: {error}") from error

    def begin(self, block: ClientBlock) -> None:
        """Store the inputs of the next block durably."""
        with self._transaction() as database:
            database.execute("DELETE FROM unfinished")
            database.execute("INSERT INTO unfinished VALUES (?)", (encode(block),))

    def get_unfinished(self) -> ClientBlock | None:
        """Return the inputs of the unfinished block, if there is one."""
        with self._transaction() as database:
            row = database.execute("SELECT inputs FROM unfinished").fetchone()
        return None if row is None else decode_stored(row[0], ClientBlock, "block")

    def finish(self, block: StoredRollupBlock) -> None:
        """Replace the unfinished block with its result."""
        with self._transaction() as database:
            database.execute("INSERT INTO blocks VALUES (?, ?, ?, ?)", block)
            database.execute("DELETE FROM unfinished")
        self.last_number = block.number

    def get(self, number: int) -> StoredRollupBlock | None:
        """Return a block, or None if it is not stored."""
        with self._transaction() as database:
            row = database.execute("SELECT * FROM blocks WHERE number = ?", (number,)).fetchone()
        return None if row is None else StoredRollupBlock(*row)

    def list_hashes(self, first: int, last: int) -> list[Digest]:
        """Return the hashes of the blocks in an inclusive range, as far as they exist. It may start at the genesis."""
        with self._transaction() as database:
            query = "SELECT hash FROM blocks WHERE number BETWEEN ? AND ? ORDER BY number"
            return [self._first_hash] * (first <= 0) + [
                block_hash for (block_hash,) in database.execute(query, (first, last))
            ]

    def stage(self, blocks: Sequence[StoredRollupBlock]) -> None:
        """Keep verified blocks until their ancestors have arrived."""
        with self._transaction() as database:
            database.executemany("INSERT OR REPLACE INTO staged VALUES (?, ?, ?, ?)", blocks)

    def get_staged(self, number: int, block_hash: Digest) -> bytes | None:
        """Return the data of the staged block with this number and hash, if there is one."""
        with self._transaction() as database:
            query = "SELECT data FROM staged WHERE number = ? AND hash = ?"
            row = database.execute(query, (number, block_hash)).fetchone()
        return None if row is None else bytes(row[0])

    def append_staged(self, last: int) -> None:
        """Store the staged blocks, which must continue the stored ones up to `last`."""
        with self._transaction() as database:
            query = "INSERT INTO blocks SELECT * FROM staged WHERE number > ? AND number <= ?"
            database.execute(query, (self.last_number, last))
            database.execute("DELETE FROM staged")
        self.last_number = last

    def delete_above(self, last: int) -> None:
        """Delete the blocks above a number, and all staged and unfinished ones."""
        with self._transaction() as database:
            database.execute("DELETE FROM blocks WHERE number > ?", (last,))
            database.execute("DELETE FROM staged")
            database.execute("DELETE FROM unfinished")
        self.last_number = min(self.last_number, last)


def read_page(path: Path, first: int, last: int) -> list[bytes]:
    """Return encoded blocks from a `RollupBlockStore`'s file, from `last` downwards, until a page is full.

    This has a connection of its own, so requests of other executors never delay a block.
    """
    page = list[bytes]()
    size = 0
    if not exists(path) or not first <= last < 2**63:
        return page
    query = "SELECT number, data FROM blocks WHERE number BETWEEN ? AND ? ORDER BY number DESC LIMIT ?"
    with suppress(sqlite3.OperationalError), closing(sqlite3.connect(path)) as database:
        for number, data in database.execute(query, (first, last, MAX_PAGE_BLOCKS)):
            if number != last - len(page) or size >= MAX_PAGE_BYTES:
                break
            page.append(data)
            size += len(data)
    return page
