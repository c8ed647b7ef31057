"""Block headers, proposals and finalized blocks (objects.md, "Consensus objects")."""

from dataclasses import dataclass
from functools import cached_property
from typing import Annotated, NamedTuple, TypeAlias

from sequencer_spec.encoding import U64, Range, encode
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Digest, Epoch, Height, Position, Signature, View
from sequencer_spec.types.vote import Certificate

FLAG_RESERVED = 1
FLAG_SUFFIX = 2
FLAG_CLOSING = 4
FLAG_LAGGING = 8


class Tip(NamedTuple):
    """The newest batch of a lane that a block includes ("BlockHeader")."""

    position: Position
    digest: Digest


Cut: TypeAlias = tuple[Tip, ...]


@dataclass(frozen=True)
class BlockHeader:
    """The value on which consensus agrees ("BlockHeader")."""

    epoch: Epoch
    view: View
    height: Height
    parent_view: View
    parent_digest: Digest
    time_ms: U64
    flags: Annotated[int, Range(0, 15)]
    cut: Annotated[Cut, Range(1, MAX_COMMITTEE_SIZE)]

    @cached_property
    def digest(self) -> Digest:
        """The block digest, which proposals and votes sign ("Hashes")."""
        return hash_tagged(Tag.BLOCK, encode(self))

    @property
    def is_closing(self) -> bool:
        """Whether this is the last block of its epoch that is executed (E3)."""
        return bool(self.flags & FLAG_CLOSING)

    @property
    def is_suffix(self) -> bool:
        """Whether the block descends from the closing block of its epoch (E4)."""
        return bool(self.flags & FLAG_SUFFIX)

    @property
    def is_lagging(self) -> bool:
        """Whether the leader reports that execution lags (O1c)."""
        return bool(self.flags & FLAG_LAGGING)


def make_base_header(closing: BlockHeader, lanes: int) -> BlockHeader:
    """Return the header from which the epoch after this closing block starts (E5c)."""
    cut = (Tip(0, ZERO_DIGEST),) * lanes
    return BlockHeader(
        epoch=closing.epoch + 1,
        view=0,
        height=closing.height,
        parent_view=0,
        parent_digest=closing.digest,
        time_ms=closing.time_ms,
        flags=0,
        cut=cut,
    )


def compute_flags(parent: BlockHeader, time_ms: int, closing_time_ms: int) -> int:
    """Return the flags that a child of `parent` with this timestamp must have (E3, E4)."""
    if parent.is_closing or parent.is_suffix:
        return FLAG_SUFFIX
    return FLAG_CLOSING if time_ms >= closing_time_ms else 0


@dataclass(frozen=True)
class Proposal:
    """A header that the leader of its view has signed (V2)."""

    header: BlockHeader
    justification: Annotated[tuple[Certificate, ...], Range(0, 64)]
    signature: Signature


@dataclass(frozen=True)
class FinalizedBlock:
    """A finalized header, the batches that its cut adds in execution order (O3), and decryption shares (H10)."""

    header: BlockHeader
    finalization: Certificate | None
    batches: Annotated[tuple[Batch, ...], Range(0, 2_048)]
    shares: Annotated[tuple[ValidatorShares, ...], Range(0, MAX_COMMITTEE_SIZE)] = ()
