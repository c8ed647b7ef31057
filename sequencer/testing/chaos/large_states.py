"""Pad the genesis states of two rollups, so that a short run has the snapshots of a network that has run for long."""

import json
import random
from pathlib import Path

from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.snapshot import SNAPSHOT_CHUNK_BYTES
from sequencer.protocol.primitives import MAX_VALUE_BYTES
from sequencer.testing.devnet.virtual.small_limits import INLINE_STATE_BYTES

PADDING_BYTES = (SNAPSHOT_CHUNK_BYTES, INLINE_STATE_BYTES)
"""The first state gives a snapshot several chunks. The second is kept in the database and synced node by node."""


def write_padding(genesis: Genesis, directory: Path) -> list[str]:
    """Write entries for the first embedded rollups with named operations, and return the devnet's options for them."""
    generator = random.Random(0)
    rollups = [rollup for rollup in genesis.rollups if rollup.has_operations and not rollup.is_external]
    options = []
    for rollup, size in zip(rollups, PADDING_BYTES, strict=False):
        numbers = range(size // MAX_VALUE_BYTES)
        entries = {f"padding/{number}": to_hex(generator.randbytes(MAX_VALUE_BYTES)) for number in numbers}
        path = directory / f"{rollup.name}.json"
        path.write_text(json.dumps(entries))
        options += ["--genesis-state", f"{rollup.name}={path}"]
    return options
