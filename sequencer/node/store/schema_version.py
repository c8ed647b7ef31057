"""Record and check the version of a SQLite database's tables."""

from __future__ import annotations

import sqlite3
from pathlib import Path

from sequencer.node.store.disk import wrap_os_errors
from sequencer.protocol.errors import LocalError

_MAGIC = b"SQLite format 3\0"
_USER_VERSION = slice(60, 64)
"""The field's place in the header of the database file (https://www.sqlite.org/fileformat.html)."""


def create_schema(db: sqlite3.Connection, schema: str, version: int) -> None:
    """Create the tables of a new database, and write their version where `check_schema_version` finds it."""
    if db.execute("PRAGMA user_version").fetchone() == (0,):
        db.executescript(f"BEGIN; {schema} PRAGMA user_version = {version}; COMMIT;")
    db.execute("PRAGMA wal_checkpoint").fetchall()


def check_schema_version(path: Path, expected: int, remedy: str) -> None:
    """Raise `LocalError` if a database has another version. Unlike opening it, this creates no file.

    This process must not have the database open, because closing any descriptor releases SQLite's locks.
    """
    with wrap_os_errors("read", path):
        if not path.exists():
            return
        with path.open("rb") as file:
            header = file.read(_USER_VERSION.stop)
    found = int.from_bytes(header[_USER_VERSION])
    if header.startswith(_MAGIC) and found not in (0, expected):
        problem = f"{path} was written by another version of sequencer (its format is {found}, not {expected})"
        raise LocalError(f"{problem}; {remedy}", check="store.format")
