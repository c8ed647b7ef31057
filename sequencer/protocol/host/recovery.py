"""The records of the vote log, and the state that the store passes to a starting replica.

The vote log is a write-ahead log. A validator records each signature in it before sending the signature, so that it
never signs anything conflicting after a crash (D1).
"""

import enum
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass, field

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.evidence import Evidence
from sequencer.protocol.chain.vote import Certificate
from sequencer.protocol.codec import WireStruct
from sequencer.protocol.host.executed_states import ExecutedStates
from sequencer.protocol.primitives import Digest, Epoch, Height, Position, ValidatorIndex, View
from sequencer.protocol.state.storage import StateStorage


class RecordKind(enum.IntEnum):
    """The type of a vote log record. Values 1 to 6 match `SignatureKind`."""

    PROPOSAL = 1
    NOTARIZE = 2
    NULLIFY = 3
    FINALIZE = 4
    OWN_BATCH = 5
    COMMITMENT = 6
    HAVE = 7
    """Records which of several conflicting batches the validator acknowledged, as it may acknowledge only one (L4d)."""
    ROLLBACK = 8
    """Records that the log lacks some signatures of the key in `digest`, which must not sign again (D3)."""
    OWNER = 9
    """Names the validator to which the log belongs, by the public key in `digest`. Only the store reads it (D1)."""


@dataclass(frozen=True, slots=True)
class VoteRecord:
    """A decision that must be durable before the validator sends it (D1, V10, V11, V12, L1b)."""

    kind: RecordKind
    epoch: Epoch
    number: int
    """A view, lane position or height, depending on `kind`. For HAVE, see `compute_have_number`."""
    digest: Digest


_POSITION_BITS = 48


def compute_have_number(lane: ValidatorIndex, position: Position) -> int:
    """Pack a 16-bit lane and a 48-bit position into the `number` of a HAVE record (L4d)."""
    return lane << _POSITION_BITS | position


def split_have_number(number: int) -> tuple[ValidatorIndex, Position]:
    """Return the lane and position that `compute_have_number` packed."""
    return number >> _POSITION_BITS, number & (1 << _POSITION_BITS) - 1


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveredState:
    """The durable state from which a replica starts (R1)."""

    snapshot: bytes | None
    """The encoded execution state after `snapshot_header`, or None to start from the genesis."""
    snapshot_header: BlockHeader | None
    blocks: Iterable[FinalizedBlock]
    """The consecutive stored blocks above the snapshot. They can be iterated only once."""
    finalization: Certificate | None
    """The newest finalization in the block store or the vote log, ordered by epoch and then by view."""
    finalized_header: BlockHeader | None
    """The header that `finalization` certifies."""
    votes: tuple[VoteRecord, ...]
    """The records of `vote_log_epoch` that finalization has not made obsolete, and all those of a rollback."""
    batches: tuple[Batch, ...]
    """The stored batches that no stored block includes, also those of earlier epochs until they are pruned (E5d)."""
    commitment: CommitmentCertificate | None
    """The newest commitment certificate."""
    observer_reason: str | None
    """If set, the vote log is missing or corrupt, and the node must follow the chain without signing (D1)."""
    headers: tuple[BlockHeader, ...] = ()
    """The headers logged with votes above the finalized view, in log order."""
    certificates: tuple[Certificate, ...] = ()
    """The notarizations and nullifications logged with those votes, in log order."""
    evidence: tuple[Evidence, ...] = ()
    """Stored evidence, oldest first. The replica verifies it again."""
    get_admitted_items: Callable[[BlockHeader], Container[int]] = lambda header: ()
    """Returns the indices of the items that this node admitted when it executed a block, as far as they are known."""
    alarm: str | None = None
    """A safety violation that an earlier run detected and the operator has not cleared (C2c, E2c)."""
    epoch_changes: tuple[EpochChange, ...] = ()
    """The newest stored proofs in order of epoch, at most `MAX_RECENT_EPOCHS`."""
    vote_log_epoch: Epoch = 0
    """The epoch of the latest `PersistEpoch`. The validator must not sign in an earlier one."""
    archive_states: Callable[[ExecutedStates], None] | None = None
    """If set, it receives the states from which replay starts, and then those after each replayed block."""
    storage: StateStorage | None = field(default=None, compare=False)
    """Holds the large states, of which `snapshot` has only the roots."""


EMPTY_RECOVERY = RecoveredState(
    snapshot=None,
    snapshot_header=None,
    blocks=(),
    finalization=None,
    finalized_header=None,
    votes=(),
    batches=(),
    commitment=None,
    observer_reason=None,
)
"""The state of a node that starts for the first time."""


class FinalizedMark(WireStruct, frozen=True):
    """The first record of each vote log file. The validator never votes at or below this finalized view again."""

    epoch: Epoch
    view: View
    height: Height
    digest: Digest
    finalization: Certificate | None
    header: BlockHeader | None = None
    """The header of the finalized block, or None at genesis."""
