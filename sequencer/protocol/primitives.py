"""Scalar types and small tuples that all packages share. The `Meta` bounds are enforced when a value is decoded."""

import re
from collections.abc import Callable
from typing import Annotated, NamedTuple, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import U16, U32, U64

Digest: TypeAlias = Annotated[bytes, Meta(min_length=32, max_length=32)]
"""A domain-separated SHA-256 hash."""
PublicKey: TypeAlias = Annotated[bytes, Meta(min_length=32, max_length=32)]
Signature: TypeAlias = Annotated[bytes, Meta(min_length=64, max_length=64)]
Address: TypeAlias = PublicKey
"""An account is identified by its Ed25519 public key."""

ValidatorIndex: TypeAlias = U16
"""A validator's index in the committee. It also identifies the validator's lane, its own chain of batches."""
ValidatorId: TypeAlias = U32
"""Identifies a validator's hosts in all epochs, whereas its index can change. Genesis validators have their index."""
Epoch: TypeAlias = U64
"""A period with a fixed committee."""
View: TypeAlias = U64
"""A consensus round, which has one leader and yields at most one block."""
Height: TypeAlias = U64
"""A block's distance from the genesis block."""
Position: TypeAlias = U64
"""A batch's index in its lane, starting at 1. Position 0 denotes an empty lane."""

RollupId: TypeAlias = U32
"""Identifies a rollup and its namespace in the Merkle trees of a block. Rollup ids start at 1."""
SYSTEM_NAMESPACE: RollupId = 0
"""The namespace of the sequencer's own state and of the list of all items in a block."""
NAME_PATTERN = re.compile(r"\A[a-z][a-z0-9-]{0,31}\Z")
"""Matches the names of validators, rollups and executors."""
SYSTEM_NAME = "system"
"""The name of that namespace in the API and in abort reasons. No rollup may use it."""

QueueKey: TypeAlias = tuple[bytes, int]
"""A payer and one of its nonce keys, which are independent series of sequence numbers."""
Nonce: TypeAlias = tuple[QueueKey, int]
"""A nonce key and a sequence number. Only one item can consume it (A6)."""

MAX_VALUE_BYTES = 1_024
KEY_PATTERN = re.compile(r"\A[A-Za-z0-9._:/-]{1,128}\Z")
StateKey: TypeAlias = Annotated[str, Meta(pattern=KEY_PATTERN.pattern)]
StoredValue: TypeAlias = Annotated[int, Meta(ge=1)] | Annotated[bytes, Meta(min_length=1, max_length=MAX_VALUE_BYTES)]
"""The value of a state key that is present."""
StateValue: TypeAlias = int | bytes
"""A positive 64-bit amount or 1..1024 bytes. Writing zero or empty bytes deletes the key."""
ReadState: TypeAlias = Callable[[str], StateValue | None]
"""Reads one key of a state, usually the system state."""


class Instant(NamedTuple):
    """The clock readings that accompany an event. The replica never reads a clock itself."""

    mono_ms: int
    """Monotonic time, used for timers (G5c)."""
    wall_ms: int
    """Unix time, used for block timestamps."""


class Tip(NamedTuple):
    """The newest batch of a lane that a block includes. The digest is zero at position 0."""

    position: Position
    digest: Digest


Cut: TypeAlias = tuple[Tip, ...]
"""One tip per lane, by validator index. A block orders the batches between its parent's cut and its own."""


class SupportedPosition(NamedTuple):
    """The highest position of a lane that enough validators report storing, and the reporting peers (L5, V8)."""

    position: Position
    holders: frozenset[ValidatorIndex]


class LaneLimits(NamedTuple):
    """The maximum number of batches that a block may add to each lane, by validator index (V5, L9)."""

    proposing: tuple[int, ...]
    """The limits for this validator's own proposals."""
    voting: tuple[int, ...] | None
    """The limits for proposals that it votes for, or None until it has executed the blocks that determine them."""


def get_earliest(*times: int | None) -> int | None:
    """Return the smallest time that is not None, or None if there is none."""
    earliest: int | None = None
    for time in times:
        if time is not None and (earliest is None or time < earliest):
            earliest = time
    return earliest
