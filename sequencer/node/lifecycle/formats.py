"""The check of a home's file formats, which precedes a node's first write."""

from __future__ import annotations

from pathlib import Path

from sequencer.node.extensions.execution_clients.block_store import check_blocks_format
from sequencer.node.home.upgrades import has_export
from sequencer.node.store.node_store import STORE_FORMAT, check_store_format, read_store_format


def check_formats(home: Path) -> None:
    """Raise `LocalError` if this program can neither use a home's data nor upgrade it. Change nothing."""
    if not (has_export(home) and read_store_format(home) < STORE_FORMAT):
        check_store_format(home)
    check_blocks_format(home)
