"""The content of an upload (secured-rollups.md, "Objects")."""

from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.encoding import MAX_ARRAY_LENGTH, U32, U64, Range, require
from sequencer_spec.poseidon import ORDER, from_bytes
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.primitives import Digest, RollupId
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


@dataclass(frozen=True)
class ProvenSegments:
    """What a validity proof says about one rollup (Z6)."""

    rollup: RollupId
    first_segment: U64
    end_segment: U64
    root: Digest
    size: U32
    void_steps: Annotated[tuple[U64, ...], Range(0, 1_024)]

    def validate(self) -> None:
        """Check that the root consists of field elements, and that the void steps ascend ("ProvenSegments")."""
        require(max(from_bytes(self.root)) < ORDER, "a root is four reduced elements")
        require(all(left < right for left, right in pairwise(self.void_steps)), "void steps are ascending")


@dataclass(frozen=True)
class ValidityProof:
    """A fold or an aggregate (Z6)."""

    KIND: ClassVar = 3
    rollups: Annotated[tuple[ProvenSegments, ...], Range(1, 4)]
    proof: bytes

    def validate(self) -> None:
        """Check that the proof lists its rollups in ascending order ("ValidityProof")."""
        require(all(left.rollup < right.rollup for left, right in pairwise(self.rollups)), "rollups are ascending")


@dataclass(frozen=True)
class Announcement:
    """The digest of a later upload (W16)."""

    KIND: ClassVar = 4
    digest: Digest


UploadContent: TypeAlias = Challenge | AccountAssertion | ValidityProof | Announcement
