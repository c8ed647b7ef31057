"""What accounts upload to the log, and the bundles that carry it (W8, W10, W12, Z6)."""

from itertools import pairwise
from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import MAX_ARRAY_LENGTH, U32, U64, WireStruct, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.bundle import UPLOAD, Leg, Operation
from sequencer.protocol.items.extensions.secured_bundle import MAX_PART_BYTES
from sequencer.protocol.items.extensions.steps import MAX_SEGMENT_STEPS, Step
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address, Digest, RollupId
from sequencer.protocol.validity_proofs.poseidon import is_canonical
from sequencer.protocol.validity_proofs.proofs import AGGREGATE_SLOTS

MAX_VOID_STEPS = 1_024
"""Limit on a rollup's void steps in one proof. It exceeds the steps of a segment, so a proof can always advance."""


class Challenge(WireStruct, frozen=True, tag=1, tag_field="kind"):
    """Shows that an assertion has a false result for one step."""

    assertion: Assertion
    step_digests: Annotated[tuple[Digest, ...], Meta(max_length=MAX_SEGMENT_STEPS)]
    """The digests of all steps of the segment, which validators compare with its hash chain."""
    index: Annotated[int, Meta(ge=0, lt=MAX_SEGMENT_STEPS)]
    """The position of `step` in the segment."""
    step: Step
    witness: Annotated[tuple[bytes, ...], Meta(max_length=MAX_ARRAY_LENGTH)]
    """The nodes that the step loads from the state tree, under the root that the assertion has before it (W9b)."""


class AccountAssertion(WireStruct, frozen=True, tag=2, tag_field="kind"):
    """An assertion for which the uploading account is liable in place of the executors."""

    assertion: Assertion


class ProvenSegments(WireStruct, frozen=True):
    """What a validity proof says about one rollup, as far as validators cannot know it themselves."""

    rollup: RollupId
    first_segment: U64
    """Where the fold starts, which is 0 or the end of a recent accepted proof."""
    end_segment: U64
    """The first segment that it does not cover."""
    root: Digest
    size: U32
    void_steps: Annotated[tuple[U64, ...], Meta(max_length=MAX_VOID_STEPS)]
    """The numbers of the void steps in ascending order. Those that are final already may be left out."""

    def validate(self) -> None:
        if not is_canonical(self.root):
            raise DecodeError("root", "must be four field elements")
        if any(left >= right for left, right in pairwise(self.void_steps)):
            raise DecodeError("void_steps", "must be strictly ascending")


class ValidityProof(WireStruct, frozen=True, tag=3, tag_field="kind"):
    """A fold of one validity rollup, or an aggregate of several."""

    rollups: Annotated[tuple[ProvenSegments, ...], Meta(min_length=1, max_length=AGGREGATE_SLOTS)]
    proof: bytes

    def validate(self) -> None:
        if any(left.rollup >= right.rollup for left, right in pairwise(self.rollups)):
            raise DecodeError("rollups", "must be strictly ascending by id")


class Announcement(WireStruct, frozen=True, tag=4, tag_field="kind"):
    """Reserves a place in the queue for a challenge or a proof without revealing it, so that no copy comes first."""

    digest: Digest


UploadContent: TypeAlias = Challenge | AccountAssertion | ValidityProof | Announcement


def hash_upload(account: Address, data: bytes) -> Digest:
    """Return the digest by which an account announces the encoded content of an upload."""
    return hash_tagged(Tag.UPLOAD, account + data)


def make_announced_legs(content: UploadContent, account: Address) -> list[Leg]:
    """Return an announcement and then the parts of the upload, which stay secret until the log has the former."""
    announcement = Announcement(hash_upload(account, encode(content)))
    return make_upload_legs(announcement, account) + make_upload_legs(content, account)


def make_upload_legs(content: UploadContent, account: Address) -> list[Leg]:
    """Return the parts of an upload. Each is the only leg of a bundle that `account` pays for, in this order."""
    data = encode(content)
    return [
        Leg(
            rollup=SYSTEM_NAMESPACE,
            signer=account,
            conditions=(),
            operations=(Operation(UPLOAD, (len(data), offset)),),
            access=None,
            entries=(data[offset : offset + MAX_PART_BYTES],),
        )
        for offset in range(0, len(data), MAX_PART_BYTES)
    ]
