"""The file format of a transaction journal, which has one frame per transaction (O5)."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from sequencer.node.store.disk import wrap_os_errors
from sequencer.node.store.encoding import FrameKind, encode_frame, scan_frames


def read_journal(path: Path) -> list[bytes]:
    """Return the transactions up to the first torn frame, or none if the file is missing.

    An unreadable file raises `StoreError`, because it may hold the only copy of an acknowledged transaction.
    """
    with wrap_os_errors("read", path, remedy="repair the disk, or move this file away to give up its transactions"):
        data = path.read_bytes() if path.exists() else b""
    return [frame.body for frame in scan_frames(data)]


def encode_journal(transactions: Iterable[bytes]) -> bytes:
    """Return the frames of these transactions."""
    return b"".join(encode_frame(FrameKind.TRANSACTION, transaction) for transaction in transactions)
