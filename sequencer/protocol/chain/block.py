"""Block headers, proposals and finalized blocks.

A header contains no transactions. It contains a cut, which names the newest included batch (the lane tip) of every
validator's lane. The block consists of the batches between its parent's cut and its own.
"""

from functools import cached_property
from typing import Annotated

from msgspec import Meta

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.vote import Certificate
from sequencer.protocol.codec import U64, WireStruct, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE, MAX_JUSTIFICATION_CERTIFICATES, MAX_LANE_ADVANCE
from sequencer.protocol.primitives import Cut, Digest, Epoch, Height, Signature, Tip, View
from sequencer.protocol.share_allocation import ValidatorShares

FLAG_OPTIMISTIC = 1
"""Reserved. Validators do not vote for a header with this flag (V9)."""
FLAG_SUFFIX = 2
"""Marks a descendant of a closing block in the same epoch. It only helps to finalize that block (E4)."""
FLAG_CLOSING = 4
"""Marks the last block of an epoch that is executed (E3)."""
FLAG_LAGGING = 8
"""The leader reports that execution lags, so the block hardly advances the deadline clock (O1c, A55)."""


class BlockHeader(WireStruct, frozen=True, dict=True):
    """A block's position, parent, time and cut of the lanes. This is the value that consensus agrees on."""

    epoch: Epoch
    view: View
    height: Height
    parent_view: View
    parent_digest: Digest
    time_ms: U64
    """Unix time, strictly greater than the parent's (V7)."""
    flags: Annotated[int, Meta(ge=0, le=FLAG_OPTIMISTIC | FLAG_SUFFIX | FLAG_CLOSING | FLAG_LAGGING)]
    cut: Annotated[Cut, Meta(min_length=1, max_length=MAX_COMMITTEE_SIZE)]

    @cached_property
    def digest(self) -> Digest:
        """The hash by which votes and child blocks refer to this block."""
        return hash_tagged(Tag.BLOCK, encode(self))

    @property
    def is_closing(self) -> bool:
        return bool(self.flags & FLAG_CLOSING)

    @property
    def is_suffix(self) -> bool:
        return bool(self.flags & FLAG_SUFFIX)

    @property
    def is_lagging(self) -> bool:
        return bool(self.flags & FLAG_LAGGING)

    def get_base(self, lanes: int) -> BlockHeader:
        """Return the header that the next executed block names as its parent, given that block's number of lanes.

        This is the header itself, unless it closes its epoch. The next epoch then starts, like the first, from a header
        in view 0 with empty lanes, which is final by definition and has the closing block's height and time (E5c).
        """
        if not self.is_closing:
            return self
        return BlockHeader(
            epoch=self.epoch + 1,
            view=0,
            height=self.height,
            parent_view=0,
            parent_digest=self.digest,
            time_ms=self.time_ms,
            flags=0,
            cut=_make_empty_cut(lanes),
        )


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
    shares: Annotated[tuple[ValidatorShares, ...], Meta(max_length=MAX_COMMITTEE_SIZE)] = ()
    """Enough shares to decrypt the block's encrypted bundles. Nodes may hold different sets (H10)."""


def make_genesis_header(epoch: Epoch, genesis_hash: Digest, time_ms: int, lanes: int) -> BlockHeader:
    """Return the header at view 0 and height 0, which is final by definition."""
    parent = hash_tagged(Tag.GENESIS_BLOCK, genesis_hash)
    return BlockHeader(
        epoch=epoch,
        view=0,
        height=0,
        parent_view=0,
        parent_digest=parent,
        time_ms=time_ms,
        flags=0,
        cut=_make_empty_cut(lanes),
    )


def _make_empty_cut(lanes: int) -> Cut:
    return (Tip(0, ZERO_DIGEST),) * lanes


def compute_flags(parent: BlockHeader, time_ms: int, closing_time_ms: int) -> int:
    """Return the flags of a child of `parent` with this timestamp, in an epoch that ends at the given time (E3, E4)."""
    if parent.is_closing or parent.is_suffix:
        return FLAG_SUFFIX
    return FLAG_CLOSING if time_ms >= closing_time_ms else 0


def is_valid_cut(cut: Cut, parent: Cut, max_advance: int) -> bool:
    """Return whether every lane either keeps the parent's tip or advances by at most `max_advance` batches (V5)."""
    for tip, parent_tip in zip(cut, parent, strict=True):
        if not parent_tip.position <= tip.position <= parent_tip.position + max_advance:
            return False
        if tip.position == parent_tip.position and tip.digest != parent_tip.digest:
            return False
    return True
