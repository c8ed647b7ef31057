"""Write a node's structured logs, with one JSON object per line.

`events.jsonl` is the operator's log. Each node has its own logger, with no global configuration.
Use only structlog's synchronous methods, because `ainfo` and its relatives require asyncio.
"""

import logging
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from io import TextIOWrapper
from logging.handlers import RotatingFileHandler, WatchedFileHandler
from pathlib import Path
from typing import TextIO

import structlog
from structlog.processors import JSONRenderer, add_log_level
from structlog.typing import EventDict, FilteringBoundLogger

from sequencer.node.store.disk import wrap_os_errors

EVENT_LOG_FILE = "events.jsonl"
ABORT_LOG_FILE = "aborts.jsonl"
LOGGED_HEIGHT_FILE = "logged_height"
MAX_LOG_BYTES = 16 << 20


class BestEffortHandler(RotatingFileHandler, WatchedFileHandler):
    """Appends to a log file, rotates it, and creates it again after it was deleted or moved."""

    dev = ino = -1  # The constructor is that of the first base class, which does not set these for the second.

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self.reopenIfNeeded()
        except OSError:
            self.handleError(record)
        super().emit(record)

    def handleError(self, record: logging.LogRecord) -> None:
        """Drop a failed write with its stream. If the disk is full, the store reports it and stops the node."""
        if self.stream is not None:
            with suppress(OSError):
                self.stream.close()
            self.stream = None

    def _open(self) -> TextIOWrapper:
        """Open the file, and end its last line if a failed write has cut that short."""
        stream = super()._open()
        with suppress(OSError):
            if size := stream.tell():
                with open(self.baseFilename, "rb") as file:
                    if os.pread(file.fileno(), 1, size - 1) != b"\n":
                        stream.write("\n")
        return stream


@contextmanager
def open_rotating_file(path: Path, max_bytes: int = MAX_LOG_BYTES) -> Iterator[logging.Logger]:
    """Yield a logger that appends its messages to `path`, and rotates it to `path.1` at `max_bytes`."""
    with wrap_os_errors("open", path):
        handler = BestEffortHandler(path, maxBytes=max_bytes, backupCount=1, encoding="utf-8")
    output = logging.Logger(path.name)
    output.addHandler(handler)
    try:
        yield output
    finally:
        with suppress(OSError):
            handler.close()


@contextmanager
def open_log(
    path: Path, level: str = "info", max_bytes: int = MAX_LOG_BYTES, *, console: TextIO | None = None
) -> Iterator[FilteringBoundLogger]:
    """Yield a logger that appends events at `level` or above to `path`, and rotates it to `path.1` at `max_bytes`.

    Warnings and errors also go to `console` or else to standard error, where a service manager collects them.
    """
    console_handler = logging.StreamHandler(console)
    console_handler.setLevel(logging.WARNING)
    processors = (add_log_level, _add_timestamp, JSONRenderer())
    with open_rotating_file(path, max_bytes) as output:
        output.addHandler(console_handler)
        yield structlog.wrap_logger(output, processors, structlog.make_filtering_bound_logger(level)).bind()


def _add_timestamp(logger: object, level: str, event: EventDict) -> EventDict:
    """Add the time as structlog would, but from `time.time`, which follows a devnet's skewed or virtual clock."""
    event["timestamp"] = datetime.fromtimestamp(time.time(), UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    return event
