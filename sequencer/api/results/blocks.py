"""Executed blocks, with their commitments, certificates and epoch changes."""

from typing import Annotated, Literal, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType, field

from sequencer.api.encoding import U64, Amount, Hex, Hex32, ReasonText
from sequencer.api.results.common import EncodedObject
from sequencer.protocol.display import readable

MAX_BLOCKS_PER_QUERY = 100

ItemStatus: TypeAlias = Literal["committed", "aborted", "inadmissible", "pending"]
"""The status of an ordered item. An inadmissible item has no effect and pays no fee."""


class CommitmentInfo(EncodedObject, frozen=True):
    """A block's commitment."""

    digest: Hex32
    parent: Hex32
    validators_hash: Hex32
    batch_root: Hex32
    pending_root: Hex32
    outcome_root: Hex32
    exec_root: Hex32


class MemberInfo(Struct, frozen=True):
    """A member of a committee."""

    name: str
    public_key: Hex32
    power: int


class EpochChangeInfo(EncodedObject, frozen=True):
    """The proof that an epoch has ended."""

    epoch: int
    height: int
    """The height of the epoch's closing block."""
    time_ms: int
    digest: Hex32
    """The digest of that block's commitment. With `epoch`, it is a starting point for a light client."""
    signers: tuple[int, ...]
    next_validators: tuple[MemberInfo, ...]


class CertificateInfo(EncodedObject, frozen=True):
    """A certificate, with its signers as validator indices. Also the payload of the `certificate` event."""

    height: int
    digest: Hex32
    signers: tuple[int, ...]


class NamespaceInfo(Struct, frozen=True):
    """The Merkle leaves and roots of one rollup in a block. Namespace 0 has one leaf per item."""

    id: U64
    rollup: str
    leaves: tuple[Hex, ...]
    resolved_height: int | None
    state_root: Hex32 | None
    receipt_root: Hex32 | None


class ItemResultInfo(Struct, frozen=True):
    """The result of an item in the block that ordered it."""

    index: int
    id: Hex32
    status: ItemStatus
    reason: ReasonText
    fee: Amount


class OutcomeInfo(Struct, frozen=True):
    """A leaf of a block's outcome tree. The item may have been ordered in an earlier block."""

    id: Hex32
    outcome: Literal["COMMIT", "ABORT"]
    reason: ReasonText
    fee: Amount


class BlockResponse(Struct, frozen=True):
    """A block with the data to recompute its digest, batch root and outcome root. Also the `block` event."""

    height: int
    view: int
    epoch: int
    digest: Hex32
    parent_digest: Hex32
    time_ms: int
    header: Hex
    commitment: CommitmentInfo
    is_signed_height: bool
    """Whether validators sign the commitment of this height."""
    certificate: CertificateInfo | None
    rollups: tuple[NamespaceInfo, ...]
    results: tuple[ItemResultInfo, ...]
    outcomes: tuple[OutcomeInfo, ...]
    plaintext_count: int
    """How many of the first `results` are the plaintexts of the block's encrypted bundles (H8)."""
    committed_encrypted_ids: tuple[Hex32, ...]
    """The ids of the encrypted bundles whose plaintexts the block has admitted, in order (H9)."""
    items: tuple[Hex, ...] | UnsetType | None = UNSET
    """Present only on request. None if the items are pruned."""


@readable("next", hidden=["certificate"])
class BlocksResponse(Struct, frozen=True):
    """Consecutive blocks, the height to request next, and the node's latest certificate."""

    blocks: Annotated[tuple[BlockResponse, ...], Meta(max_length=MAX_BLOCKS_PER_QUERY)]
    next: U64
    certificate: CertificateInfo | None


class PrunedEvent(Struct, frozen=True):
    """The payload of the `pruned` event: the stream skips from `start` to `oldest_height`."""

    start: int = field(name="from")
    oldest_height: int
