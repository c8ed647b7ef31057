"""The content of an upload (objects.md, "Steps and uploads")."""

from dataclasses import dataclass
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.encoding import MAX_ARRAY_LENGTH, Range
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.primitives import Digest
from sequencer_spec.types.steps import MAX_SEGMENT_STEPS, Step

MAX_UPLOAD_BYTES = 640 << 10


@dataclass(frozen=True)
class Challenge:
    """Shows that an assertion has a false result for one step (W12)."""

    KIND: ClassVar = 1
    assertion: Assertion
    step_digests: Annotated[tuple[Digest, ...], Range(0, MAX_SEGMENT_STEPS)]
    index: Annotated[int, Range(0, MAX_SEGMENT_STEPS - 1)]
    step: Step
    witness: Annotated[tuple[bytes, ...], Range(0, MAX_ARRAY_LENGTH)]


@dataclass(frozen=True)
class AccountAssertion:
    """An assertion for which the uploading account is liable (W10)."""

    KIND: ClassVar = 2
    assertion: Assertion


UploadContent: TypeAlias = Challenge | AccountAssertion
