"""A checksum over all rows of the SQLite index, which reveals altered, inserted and deleted rows.

SQLite checks only the structure of its file. The checksum is the sum of the rows' CRC-32 values, so a transaction can
update it from the rows that it changed. Temporary triggers collect those rows. They exist only on the writer's
connection, so a change by bit rot or by another program leaves the stored sum behind.
"""

import sqlite3
from zlib import crc32

SCHEMA = "CREATE TABLE checksum (total INTEGER NOT NULL); INSERT INTO checksum VALUES (0);"


def track_changes(db: sqlite3.Connection) -> None:
    """Start collecting the rows that this connection adds and removes."""
    db.execute("PRAGMA temp_store = MEMORY")
    db.execute("PRAGMA recursive_triggers = ON")  # Otherwise REPLACE deletes rows without firing a trigger.
    db.execute("CREATE TEMP TABLE changes (added TEXT, removed TEXT)")
    for table in _list_tables(db):
        new = _format_row(db, table, "new")
        old = _format_row(db, table, "old")
        for event, values in (("INSERT", f"{new}, NULL"), ("UPDATE", f"{new}, {old}"), ("DELETE", f"NULL, {old}")):
            action = f"INSERT INTO changes VALUES ({values})"
            db.execute(f"CREATE TEMP TRIGGER {table}_{event} AFTER {event} ON main.{table} BEGIN {action}; END")


def update_checksum(db: sqlite3.Connection) -> None:
    """Apply the collected changes. Call this at the end of every transaction."""
    # Fetching the rows one by one would compete for the GIL after each.
    changes = db.execute("SELECT group_concat(added, ' '), group_concat(removed, ' ') FROM changes").fetchone()
    added, removed = (sum(map(crc32, (rows or "").encode().split())) for rows in changes)
    db.execute("UPDATE checksum SET total = total + ?", (added - removed,))
    db.execute("DELETE FROM changes")


def is_checksum_valid(db: sqlite3.Connection) -> bool:
    """Read every row, and return whether the stored checksum matches."""
    total = 0
    for table in _list_tables(db):
        rows = db.execute(f"SELECT CAST({_format_row(db, table, table)} AS BLOB) FROM {table}")
        total += sum(crc32(row) for (row,) in rows)
    return db.execute("SELECT total FROM checksum").fetchall() == [(total,)]


def _list_tables(db: sqlite3.Connection) -> list[str]:
    query = "SELECT name FROM sqlite_master WHERE type = 'table' AND name != 'checksum' AND name NOT LIKE 'sqlite%'"
    return [name for (name,) in db.execute(query)]


def _format_row(db: sqlite3.Connection, table: str, alias: str) -> str:
    """Return an SQL expression that renders a row as text without spaces."""
    columns = [f'quote({alias}."{name}")' for _, name, *_ in db.execute(f"PRAGMA table_info({table})")]
    return f"printf('{table}{',%s' * len(columns)}', {', '.join(columns)})"
