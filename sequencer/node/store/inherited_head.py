"""The file with the last block that an external EVM rollup had before an upgrade.

A state has only the header of its head, and such a rollup seals no empty blocks. Without the file, tools that read the
latest block before they send would have to wait for somebody else's transaction.
"""

from __future__ import annotations

from pathlib import Path

from sequencer.node.store.disk import Disk, try_read, wrap_os_errors
from sequencer.node.store.encoding import FrameKind, encode_frame, read_frame
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.ethereum.block import EvmBlock

INHERITED_HEAD_FILE = "inherited_head"


def write_inherited_head(home: Path, block: EvmBlock) -> None:
    """Store the block durably."""
    Disk().replace(home / INHERITED_HEAD_FILE, encode_frame(FrameKind.EXECUTED, encode(block)))


def read_inherited_head(home: Path) -> EvmBlock | None:
    """Return the block, or None if it is missing or corrupt."""
    path = home / INHERITED_HEAD_FILE
    with wrap_os_errors("read", path):
        frame = read_frame(try_read(path.read_bytes) or b"", 0) if path.exists() else None
    return None if frame is None else decode(frame.body, EvmBlock, INHERITED_HEAD_FILE)
