"""Describe an item that waits: where it stands, what it rests on, and what has been certified of it. # A8 A9

Such descriptions are immutable and a function of the log, so they stand under the pending root, are
what a snapshot carries, and are all that a node needs to go on deciding.
"""

from __future__ import annotations

from functools import cached_property
from typing import Annotated, Any, NamedTuple

from msgspec import Meta, structs

from sequencer.codec import (
    MAX_ARRAY_LENGTH,
    U32,
    U32_MAX,
    U64,
    WireStruct,
    convert,
    decode,
    encode,
)
from sequencer.codec.stream import MAX_SCALAR_BYTES, ValueStream
from sequencer.crypto.hashing import Tag, hash_tagged
from sequencer.errors import DecodeError
from sequencer.types.attestation import AttestationKind, VerdictAttestation
from sequencer.types.bundle import Bundle
from sequencer.types.cross_rollup import CrossRollupMessage
from sequencer.types.outcome import Status
from sequencer.types.parameters import MAX_ITEM_BYTES, MAX_LEGS
from sequencer.types.primitives import Digest, Height, RollupId

MAX_CERTIFICATES_PER_PARTICIPANT = 8
"""Certificates with different assumptions that are kept of one rollup's verdict on one bundle."""

_HEAD = encode((None,) * 7)[:1]
"""How the encoding begins that an entry's digest is over: with the head of its array."""


class Ancestor(NamedTuple):
    """An item that another rests on, on one rollup. # A9"""

    id: Digest
    status: Status | None
    """None while it is not settled there: then it stands in the pending table itself."""
    assumption: Digest | None
    """What it rested on itself, on the same rollup; None with the status; zero on a native rollup."""

    def validate(self) -> None:
        if self.status not in (None, Status.COMMIT, Status.ABORT):
            raise DecodeError("status", "must be nil, 1 (COMMIT) or 2 (ABORT)")
        if (self.status is None) != (self.assumption is None):
            raise DecodeError("assumption", "must be present if and only if the status is")


class ParticipantRecord(WireStruct, frozen=True, dict=True):
    """An item on one of the rollups that it touches."""

    rollup: RollupId
    horizon: Height
    """Latest deadline of the item and all that it rests on here."""
    ancestors: Annotated[tuple[Ancestor, ...], Meta(max_length=MAX_ARRAY_LENGTH)]
    """Direct ones, in log order."""
    known_height: Height | None
    """Since when everything that a split rollup's verdict rests on is known. # A13"""
    certificate_fields: Annotated[tuple[tuple[Any, ...], ...], Meta(max_length=MAX_CERTIFICATES_PER_PARTICIPANT + 1)]
    """The encoded form of `certificates`, which omits their tags."""

    @cached_property
    def certificates(self) -> tuple[VerdictAttestation, ...]:
        """The certified verdicts in log order. Each has a different assumption."""
        tagged = [(AttestationKind.VERDICT, *fields) for fields in self.certificate_fields]
        return convert(tagged, tuple[VerdictAttestation, ...], "certificates") if tagged else ()

    def validate(self) -> None:
        # Rebuilding the fields validates them and replaces the decoder's lists with tuples.
        structs.force_setattr(self, "certificate_fields", tuple(verdict.to_fields() for verdict in self.certificates))


class PendingRecord(WireStruct, frozen=True, dict=True):
    """An undecided item, or an aborted one on which others rest that are not settled."""

    bundle: Bundle | None
    message: CrossRollupMessage | None
    """A delivery's; exactly one of the two is set."""
    height: Height
    index: U32
    """Place among the items of its block."""
    time_ms: U64
    """Time of its block. # A10"""
    deadline: Height
    """It is decided at the end of this block at the latest."""
    status: Status
    """PENDING, or ABORT."""
    participants: Annotated[tuple[ParticipantRecord, ...], Meta(min_length=1, max_length=MAX_LEGS)]
    """Ascending by rollup."""

    @property
    def id(self) -> Digest:
        """Of the bundle or message."""
        if self.bundle is not None:
            return self.bundle.id
        assert self.message is not None  # one of the two is set
        return self.message.id

    @property
    def position(self) -> tuple[Height, int]:
        """Place in the log."""
        return (self.height, self.index)

    def is_undecided_on(self, rollup: RollupId) -> bool:
        """Tell whether the item touches the rollup and has no outcome yet."""
        return self.status is Status.PENDING and any(place.rollup == rollup for place in self.participants)

    @property
    def leaf_deadline(self) -> Height:
        """The deadline under the pending root: 0 tells that it is decided and only others rest on it."""
        return self.deadline if self.status is Status.PENDING else 0

    @cached_property
    def digest(self) -> Digest:
        """H(PENDING ‖ entry with a bundle's id in place of the bundle): what the pending root holds of it."""
        body = self.id if self.message is None else self.message
        fields = (self.height, self.index, self.time_ms, self.deadline, self.status, self.participants)
        return hash_tagged(Tag.PENDING, encode((body, *fields)))

    def validate(self) -> None:
        _check_status(self.status, "status")
        if (self.bundle is None) == (self.message is None):
            raise DecodeError("message", "must be present if and only if there is no bundle")


class PendingLeaf(NamedTuple):
    """What the pending root holds of an entry."""

    id: Digest
    leaf_deadline: Height
    digest: Digest


def read_pending_leaf(stream: ValueStream) -> PendingLeaf:
    """Return the leaf of the entry that comes next; its places may be many, and are only hashed."""
    stream.enter_array(8)
    bundle, message = stream.read(MAX_ITEM_BYTES), stream.read(MAX_ITEM_BYTES)
    if (bundle is None) == (message is None):
        raise DecodeError("pending.message", "must be there iff there is no bundle")
    item = convert(message, CrossRollupMessage, "message") if bundle is None else convert(bundle, Bundle, "bundle")
    fields = [stream.read_raw(MAX_SCALAR_BYTES) for _ in range(5)]
    deadline, status = decode(fields[3], Height, "pending.deadline"), decode(fields[4], Status, "pending.status")
    _check_status(status, "pending.status")
    body = encode(item.id if message is None else message)
    digest = hash_tagged(Tag.PENDING, _HEAD, body, *fields, stream.read_raw(U32_MAX))
    return PendingLeaf(item.id, deadline if status is Status.PENDING else 0, digest)


def _check_status(status: Status, path: str) -> None:
    if status not in (Status.PENDING, Status.ABORT):
        raise DecodeError(path, "must be 4 (PENDING) or 2 (ABORT)")
