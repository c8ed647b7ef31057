"""Block headers, proposals and finalized blocks (objects.md, "Consensus objects")."""

from dataclasses import dataclass
from functools import cached_property
from typing import Annotated, NamedTuple, TypeAlias

from sequencer_spec.encoding import U64, Range, encode
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Digest, Epoch, Height, Position, Signature, View
from sequencer_spec.types.vote import Certificate


class Tip(NamedTuple):
    """The newest batch of a lane that a block includes."""

    position: Position
    digest: Digest


Cut: TypeAlias = tuple[Tip, ...]


@dataclass(frozen=True)
class BlockHeader:
    """The value on which consensus agrees."""

    epoch: Epoch
    view: View
    height: Height
    parent_view: View
    parent_digest: Digest
    time_ms: U64
    flags: Annotated[int, Range(0, 7)]
    cut: Annotated[Cut, Range(1, MAX_COMMITTEE_SIZE)]

    @cached_property
    def digest(self) -> Digest:
        return hash_tagged(Tag.BLOCK, encode(self))


@dataclass(frozen=True)
class Proposal:
    """A header that the leader of its view has signed."""

    header: BlockHeader
    justification: Annotated[tuple[Certificate, ...], Range(0, 64)]
    signature: Signature


@dataclass(frozen=True)
class FinalizedBlock:
    """A finalized header and the batches that its cut adds, in execution order (O3)."""

    header: BlockHeader
    finalization: Certificate | None
    batches: Annotated[tuple[Batch, ...], Range(0, 2_048)]
