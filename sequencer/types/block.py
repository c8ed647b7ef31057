"""Block headers, proposals and finalized blocks.

A header contains no transactions. It contains a cut, which names the newest included batch (the tip) of every
validator's lane. The block consists of the batches between its parent's cut and its own.
"""

from __future__ import annotations

from functools import cached_property
from typing import Annotated

from msgspec import Meta

from sequencer.codec import U64, WireStruct, encode
from sequencer.crypto.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer.types.batch import Batch
from sequencer.types.parameters import MAX_COMMITTEE_SIZE, MAX_JUSTIFICATION_CERTIFICATES, MAX_LANE_ADVANCE
from sequencer.types.primitives import Cut, Digest, Epoch, Height, Signature, Tip, View
from sequencer.types.vote import Certificate

FLAG_OPTIMISTIC = 1
FLAG_TAIL = 2
FLAG_CLOSING = 4


class BlockHeader(WireStruct, frozen=True, dict=True):
    """The value that consensus agrees on."""

    epoch: Epoch
    view: View
    height: Height
    parent_view: View
    parent_digest: Digest
    time_ms: U64
    """Unix time, strictly greater than the parent's (V7)."""
    flags: Annotated[int, Meta(ge=0, le=FLAG_OPTIMISTIC | FLAG_TAIL | FLAG_CLOSING)]
    """Reserved for later protocol versions. Validators vote only for headers without flags (V9)."""
    cut: Annotated[Cut, Meta(min_length=1, max_length=MAX_COMMITTEE_SIZE)]

    @cached_property
    def digest(self) -> Digest:
        """The hash by which votes and child blocks refer to this block."""
        return hash_tagged(Tag.BLOCK, encode(self))


class Proposal(WireStruct, frozen=True):
    """A block header signed by the leader of its view."""

    header: BlockHeader
    justification: Annotated[tuple[Certificate, ...], Meta(max_length=MAX_JUSTIFICATION_CERTIFICATES)]
    """The parent's certificate and the nullifications of the views that the block skips (P3)."""
    signature: Signature
    """Covers the header, but not the justification."""


class FinalizedBlock(WireStruct, frozen=True):
    """A finalized header with its batches, as stored on disk and served to peers that are catching up."""

    header: BlockHeader
    finalization: Certificate | None
    """None if the block became final through the finalization of a descendant (C4)."""
    batches: Annotated[tuple[Batch, ...], Meta(max_length=MAX_COMMITTEE_SIZE * MAX_LANE_ADVANCE)]
    """The batches that the cut adds, in execution order (O3)."""


def make_genesis_header(epoch: Epoch, chain_id: Digest, time_ms: int, lanes: int) -> BlockHeader:
    """Return the header at view 0 and height 0, which is final by definition."""
    parent = hash_tagged(Tag.GENESIS_BLOCK, chain_id)
    return BlockHeader(epoch, 0, 0, 0, parent, time_ms, 0, (Tip(0, ZERO_DIGEST),) * lanes)


def is_valid_cut(cut: Cut, parent: Cut, max_advance: int) -> bool:
    """Return whether every lane either keeps the parent's tip or advances by at most `max_advance` batches (V5)."""
    for tip, parent_tip in zip(cut, parent, strict=True):
        if not parent_tip.position <= tip.position <= parent_tip.position + max_advance:
            return False
        if tip.position == parent_tip.position and tip.digest != parent_tip.digest:
            return False
    return True
