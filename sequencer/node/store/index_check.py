"""The check of a large index, which runs in a thread of its own so that the node can start meanwhile."""

import sqlite3
import threading
from pathlib import Path

from sequencer.node.store.index import check_index, wrap_sqlite_errors
from sequencer.protocol.errors import StoreError

_INTERRUPT_SECONDS = 0.01


class IndexCheck:
    """Checks the whole index for damage once, in a background thread with a read-only connection."""

    def __init__(self, path: Path) -> None:
        self.failure: StoreError | None = None
        with wrap_sqlite_errors("open"):
            self._db = sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True, check_same_thread=False)
        self._thread = threading.Thread(target=self._run, name="index-check", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        try:
            check_index(self._db)
        except StoreError as error:
            self.failure = error

    def close(self) -> None:
        """Abandon the check if it is still running. `failure` is meaningless afterwards."""
        while self._thread.is_alive():
            self._db.interrupt()  # This has no effect between two statements.
            self._thread.join(_INTERRUPT_SECONDS)
        self._db.close()
