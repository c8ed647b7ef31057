"""What accounts upload to the log, and the bundles that carry it (W8, W10, W12)."""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import MAX_ARRAY_LENGTH, WireStruct, encode
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.bundle import UPLOAD, Leg, Operation
from sequencer.protocol.items.secured_bundle import MAX_PART_BYTES
from sequencer.protocol.items.steps import MAX_SEGMENT_STEPS, Step
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address, Digest


class Challenge(WireStruct, frozen=True, tag=1, tag_field="kind"):
    """Shows that an assertion has a false result for one step."""

    assertion: Assertion
    step_digests: Annotated[tuple[Digest, ...], Meta(max_length=MAX_SEGMENT_STEPS)]
    """Those of the whole segment, which validators compare with its hash chain."""
    index: Annotated[int, Meta(ge=0, lt=MAX_SEGMENT_STEPS)]
    """The position of `step` in the segment."""
    step: Step
    witness: Annotated[tuple[bytes, ...], Meta(max_length=MAX_ARRAY_LENGTH)]
    """The nodes that the step loads from the state tree, under the root that the assertion has before it (W9)."""


class AccountAssertion(WireStruct, frozen=True, tag=2, tag_field="kind"):
    """An assertion for which the uploading account is liable in place of the executors."""

    assertion: Assertion


UploadContent: TypeAlias = Challenge | AccountAssertion


def make_upload_legs(content: UploadContent, account: Address) -> list[Leg]:
    """Return the parts of an upload. Each is the only leg of a bundle that `account` pays for, in this order."""
    data = encode(content)
    return [
        Leg(
            SYSTEM_NAMESPACE,
            account,
            (),
            (Operation(UPLOAD, (len(data), offset)),),
            None,
            (data[offset : offset + MAX_PART_BYTES],),
        )
        for offset in range(0, len(data), MAX_PART_BYTES)
    ]
