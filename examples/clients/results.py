"""Remember the results of a chain's latest transactions, which the receipt of a plain bundle does not show."""

import re
import sqlite3
import threading
from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

MAX_RESULTS = 100_000
MAX_ERROR_CHARACTERS = 300


class TransactionResult(NamedTuple):
    """A transaction's bytes, and why it has failed, if it has."""

    transaction: bytes
    error: str | None


class ResultIndex:
    """The last `MAX_RESULTS` results, in a file or by default in memory. Several threads may use it.

    Anybody can send a transaction again, so the index keeps its success, or else its first failure. The key is the
    hash of all its bytes, because a forgery can copy a signature.
    """

    def __init__(self, path: Path | None = None) -> None:
        self._lock = threading.Lock()
        self._database = sqlite3.connect(path or ":memory:", check_same_thread=False)
        self._database.execute("CREATE TABLE IF NOT EXISTS results (hash BLOB UNIQUE, block INTEGER, error TEXT)")

    def __del__(self) -> None:
        self._database.close()

    def add(self, block: int, results: Iterable[TransactionResult]) -> None:
        """Record the results of a final block. Doing so twice has no further effect."""
        with self._lock, self._database as database:
            for transaction, error in results:
                digest = sha256(transaction).digest()
                if error is None:
                    database.execute("DELETE FROM results WHERE hash = ? AND error IS NOT NULL", (digest,))
                message = None if error is None else error[:MAX_ERROR_CHARACTERS]
                database.execute("INSERT OR IGNORE INTO results VALUES (?, ?, ?)", (digest, block, message))
            database.execute("DELETE FROM results WHERE rowid <= (SELECT max(rowid) FROM results) - ?", (MAX_RESULTS,))

    def find(self, transaction_hash: str) -> dict[str, object] | None:
        """Answer `query_transaction` with the `block` and the `error`, or with None for an unknown transaction."""
        if not re.fullmatch(r"(0x)?[0-9a-fA-F]{64}", transaction_hash):
            raise ValueError("the hash must be the SHA-256 hash of the transaction's bytes, in hex")
        digest = bytes.fromhex(transaction_hash.removeprefix("0x"))
        with self._lock:
            row = self._database.execute("SELECT block, error FROM results WHERE hash = ?", (digest,)).fetchone()
        if row is None:
            return None
        block, error = row
        return {"block": block, "error": error}
