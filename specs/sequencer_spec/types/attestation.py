"""The execution results that executors sign (objects.md, "Attestations")."""

import enum
import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.encoding import U64, Range, encode, is_ascending, require, to_array
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, encode_signers
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import MAX_EXECUTORS, Digest, Height, Identifier, LegIndex, RollupId, Signature
from sequencer_spec.types.steps import MAX_SEGMENT_STEPS, Applied, StepResult

LegOutput: TypeAlias = tuple[LegIndex, Identifier, U64]
AncestorOutcome: TypeAlias = tuple[Digest, Status, Digest]
"""The id, status and assumption of an item on which a verdict directly depends."""
ExecutorBitmap: TypeAlias = Annotated[bytes, Range(0, MAX_EXECUTORS // 8)]
ExecutorSignatures: TypeAlias = Annotated[tuple[Signature, ...], Range(0, MAX_EXECUTORS)]


class Verdict(enum.IntEnum):
    """Whether a bundle's legs succeed on one rollup (A8)."""

    YES = 1
    NO = 2


@dataclass(frozen=True)
class _Attestation:
    rollup: RollupId

    @property
    def digest(self) -> Digest:
        return hash_tagged(Tag.ATTESTATION, encode(self))

    def to_fields(self) -> tuple[object, ...]:
        """Return the array without its kind, as in an item or a pending record."""
        return to_array(self)[1:]


@dataclass(frozen=True)
class BundleVerdict(_Attestation):
    """A rollup's verdict on a bundle, which counts only if its assumption proves true (A9)."""

    KIND: ClassVar = 2
    bundle_id: Digest
    verdict: Verdict
    reason: Annotated[str, Range(0, 128)]
    outputs: Annotated[tuple[LegOutput, ...], Range(0, 1_024)]
    assumption: Digest

    def validate(self) -> None:
        require(is_ascending(output[:2] for output in self.outputs), "outputs must be strictly ascending")
        if self.verdict == Verdict.YES:
            require(not self.reason, "a YES has no reason")
        else:
            require(re.fullmatch(r"[A-Z][A-Z0-9_]*@[a-z0-9_.\[\]]+", self.reason), "a NO has a <code>@<path>")
            require(not self.outputs, "a NO has no outputs")


@dataclass(frozen=True)
class HeartbeatAttestation(_Attestation):
    """The executors of a suspended rollup have caught up to `height` (A13)."""

    KIND: ClassVar = 3
    height: Height


@dataclass(frozen=True)
class RootAttestation(_Attestation):
    """A rollup's execution entry as of `height` (A11)."""

    KIND: ClassVar = 4
    height: Height
    resolved_height: Height
    state_root: Digest
    receipt_root: Digest

    def validate(self) -> None:
        require(self.resolved_height <= self.height, "resolved_height must be at most height")


@dataclass(frozen=True)
class Assertion(_Attestation):
    """The results of one segment's steps on an optimistic rollup (W10)."""

    KIND: ClassVar = 10
    height: Height
    segment: U64
    start_root: Digest
    results: Annotated[tuple[StepResult, ...], Range(1, MAX_SEGMENT_STEPS)]

    def get_root(self, count: int) -> Digest:
        """Return the asserted state root after the first `count` steps."""
        return [self.start_root, *(each.root for each in self.results[:count] if isinstance(each, Applied))][-1]


Attestation: TypeAlias = BundleVerdict | HeartbeatAttestation | RootAttestation | Assertion


def compute_attestation_signing_bytes(genesis_hash: Digest, attestation: Attestation) -> bytes:
    """Return the bytes that an executor signs (G2)."""
    number = 0 if isinstance(attestation, BundleVerdict) else attestation.height
    return compute_signing_bytes(genesis_hash, 0, SignatureKind.EXECUTOR, number, attestation.digest)


def compute_assumption(ancestors: Iterable[AncestorOutcome], inputs: Iterable[LegOutput]) -> Digest:
    """Return the hash of a verdict's premises (A9)."""
    return hash_tagged(Tag.ASSUMPTION, encode((sorted(ancestors), sorted(inputs))))


@dataclass(frozen=True)
class ExecutorVote:
    """One executor's signed attestation."""

    attestation: Attestation
    executor: Annotated[int, Range(0, MAX_EXECUTORS - 1)]
    signature: Signature


@dataclass(frozen=True)
class ExecutorCertificate:
    """An attestation with the signatures of several executors. It is encoded as an item or as a proof file."""

    attestation: Attestation
    signers: tuple[int, ...]
    signatures: tuple[Signature, ...]

    @property
    def item_bytes(self) -> bytes:
        body = (self.attestation.to_fields(), encode_signers(self.signers))
        return encode((self.attestation.KIND, body, self.signatures))
