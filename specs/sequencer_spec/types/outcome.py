"""Reason codes and outcomes (objects.md, "Reason" and "OutcomeLeaf")."""

import enum
from dataclasses import dataclass
from typing import Annotated, TypeAlias

from sequencer_spec.encoding import U32, U64, Range, require
from sequencer_spec.types.primitives import Digest

FailureReason: TypeAlias = str
"""Why an item is inadmissible or aborts, or why a leg fails (A3, A41). On success it is `NO_FAILURE`."""
NO_FAILURE: FailureReason = ""
"""The empty reason, which a commit and a YES have (A8). It is the only reason that is false in a condition."""
NO_VERDICT = "NO_VERDICT"
"""The reason in the OutcomeLeaf of a bundle that has committed without a verdict (A21)."""


class Reason(enum.StrEnum):
    """Why an item is rejected or inadmissible (A4)."""

    MALFORMED = "MALFORMED"
    OVERSIZE = "OVERSIZE"
    UNKNOWN_KIND = "UNKNOWN_KIND"
    WRONG_CHAIN = "WRONG_CHAIN"
    UNKNOWN_ROLLUP = "UNKNOWN_ROLLUP"
    BAD_REFERENCE = "BAD_REFERENCE"
    UNBALANCED = "UNBALANCED"
    ACCESS_REQUIRED = "ACCESS_REQUIRED"
    NOT_FINAL = "NOT_FINAL"
    UNBONDED = "UNBONDED"
    BAD_SIGNATURE = "BAD_SIGNATURE"
    SEQUENCE_USED = "SEQUENCE_USED"
    SEQUENCE_GAP = "SEQUENCE_GAP"
    NOT_YET_VALID = "NOT_YET_VALID"
    EXPIRED = "EXPIRED"
    UNFUNDED = "UNFUNDED"
    PENDING_FULL = "PENDING_FULL"
    TRANSFERS_FULL = "TRANSFERS_FULL"
    STATE_FULL = "STATE_FULL"
    STALE = "STALE"
    RESERVE = "RESERVE"
    BAD_BINDING = "BAD_BINDING"
    UNDERPRICED = "UNDERPRICED"
    CONDITION_FAILED = "CONDITION_FAILED"
    GAS_FULL = "GAS_FULL"
    DECRYPTION_FULL = "DECRYPTION_FULL"
    DUPLICATE = "DUPLICATE"
    QUEUE_FULL = "QUEUE_FULL"


@dataclass(frozen=True)
class Rejection:
    """The result of an item that fails a stateless check (A3)."""

    reason: Reason


class Status(enum.IntEnum):
    """The status of an ordered item (A4)."""

    COMMIT = 1
    ABORT = 2
    INADMISSIBLE = 3
    PENDING = 4


@dataclass(frozen=True)
class ItemResult:
    """The status of an item in the block that ordered it (A4)."""

    index: U32
    item_id: Digest
    status: Status
    reason: str
    fee: U64


@dataclass(frozen=True, order=True)
class OutcomeLeaf:
    """The decision on one item, as an element under the outcome root ("OutcomeLeaf")."""

    bundle_id: Digest
    status: Status
    reason: Annotated[str, Range(0, 640)]
    fee: U64

    def validate(self) -> None:
        """Check that the outcome is a COMMIT with no reason but NO_VERDICT, or an ABORT ("OutcomeLeaf")."""
        require(self.status in (Status.COMMIT, Status.ABORT), "an outcome must be COMMIT or ABORT")
        require(self.status == Status.ABORT or self.reason in ("", NO_VERDICT), "a COMMIT has no failure")
