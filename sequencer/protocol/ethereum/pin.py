"""The block of another chain from which a rollup of a development network is forked (A56)."""

from __future__ import annotations

from typing import Annotated, NamedTuple

from msgspec import Meta

from sequencer.protocol.codec import U64
from sequencer.protocol.primitives import Digest

PIN_KEY = "pin"
"""The key of the encoded pin in the rollup's genesis state."""


class Pin(NamedTuple):
    """A block of the upstream chain."""

    chain_id: U64
    number: Annotated[int, Meta(ge=0, le=2**53)]
    hash: Digest
    timestamp: Annotated[int, Meta(ge=0, le=2**40)]
    """In Unix seconds."""
