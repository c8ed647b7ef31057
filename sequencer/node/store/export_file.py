"""The file of an export. It is an SQLite database, so that large states never have to fit in memory (U2).

Its one table holds the encoded export under the key `export`, and the tree nodes of large states as `StateStore` does.
"""

import sqlite3
import weakref
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from sequencer.api.durable_files import move_file
from sequencer.execution.engine.snapshot import EngineSnapshot, read_snapshot
from sequencer.execution.upgrades.export import Export
from sequencer.node.store.database import Record
from sequencer.node.store.states import StateStore
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import StoreError
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.state.state_tree import StateTree, iterate_new_nodes
from sequencer.protocol.state.storage import StateList

_EXPORT_KEY = b"export"


class HomeExport(NamedTuple):
    """The export that a home keeps as the start of every replay."""

    path: Path
    external_rollup: RollupId | None = None
    """The rollup that the node executes. Another node's export lacks its state, and cannot start a replay."""

    def select_states(self, snapshot: EngineSnapshot) -> EngineSnapshot | None:
        """Return the snapshot without the states of other executors, or None if it lacks the node's own."""
        own = tuple(external for external in snapshot.external_states if external.rollup == self.external_rollup)
        omitted = {namespace.entry.namespace for namespace in snapshot.namespaces if namespace.state is None}
        if self.external_rollup in omitted and not own:
            return None
        return replace(snapshot, external_states=own)


def write_export_file(path: Path, export: bytes, states: StateList) -> None:
    """Atomically write an export and its large states to a file, or raise `StoreError`."""
    partial = path.with_name(f"{path.name}.partial")
    partial.unlink(missing_ok=True)
    try:
        with _wrap_errors(path), closing(sqlite3.connect(partial)) as connection, connection:
            connection.execute("CREATE TABLE records (key BLOB PRIMARY KEY, value BLOB NOT NULL)")
            table = _Table(path, connection)
            table.write([(_EXPORT_KEY, export)])
            StateStore(table).save(states)
        move_file(partial, path)
    finally:
        partial.unlink(missing_ok=True)


def open_export_file(path: Path) -> tuple[bytes, StateStore]:
    """Return the encoded export and its states, or raise `StoreError`. The file stays open while they are in use."""
    with _wrap_errors(path):
        connection = sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True, check_same_thread=False)
    table = _Table(path, connection)
    weakref.finalize(table, connection.close)
    return table.read(_EXPORT_KEY) or b"", StateStore(table)


def read_exported_state(path: Path, genesis: Genesis) -> EngineSnapshot:
    """Return the state from which the continuation `genesis` resumes. Its large states stay in the file.

    Raises:
        StoreError: The file is damaged, or its state does not match the commitment in the genesis.
        VerificationError: The file is no export.
    """
    data, states = open_export_file(path)
    snapshot = read_snapshot(Export.from_bytes(data).snapshot, genesis.header, genesis.original, states)
    for _, state in snapshot.split(states.max_inline_bytes).states:
        deque(iterate_new_nodes(StateTree(), state), maxlen=0)  # Loading a node verifies it.
    return snapshot


class _Table:
    """Implements `Database` for records that are never deleted."""

    def __init__(self, path: Path, connection: sqlite3.Connection) -> None:
        self._path = path
        self._connection = connection

    def read(self, key: bytes) -> bytes | None:
        with _wrap_errors(self._path):
            row = self._connection.execute("SELECT value FROM records WHERE key = ?", (key,)).fetchone()
        return row[0] if row and isinstance(row[0], bytes) else None

    def write(self, records: Iterable[Record]) -> None:
        self._connection.executemany("INSERT OR REPLACE INTO records VALUES (?, ?)", records)

    def sync(self) -> None:
        self._connection.commit()


@contextmanager
def _wrap_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as error:
        raise StoreError(f"{path}: {error}") from None
