"""The execution results that executors sign (objects.md, "Attestations")."""

import enum
import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar, NamedTuple, Self, TypeAlias

from sequencer_spec.encoding import U32, U64, DecodeError, Range, encode, is_ascending, require, to_array
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, encode_signers
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import MAX_EXECUTORS, Digest, Height, Identifier, LegIndex, RollupId, Signature
from sequencer_spec.types.steps import MAX_SEGMENT_STEPS, Applied, StepResult

MAX_LISTED_VERDICTS = 128

LegOutput: TypeAlias = tuple[LegIndex, Identifier, U64]
"""The index of a leg in its bundle, and the name and the amount of one of its outputs."""
AncestorOutcome: TypeAlias = tuple[Digest, Status, Digest]
"""The id, status and assumption of an item on which a verdict directly depends."""
ExecutorBitmap: TypeAlias = Annotated[bytes, Range(0, MAX_EXECUTORS // 8)]
ExecutorSignatures: TypeAlias = Annotated[tuple[Signature, ...], Range(0, MAX_EXECUTORS)]


class Verdict(enum.IntEnum):
    """Whether a bundle's legs succeed on one rollup (A8b)."""

    YES = 1
    NO = 2


@dataclass(frozen=True)
class _Attestation:
    """The fields that every attestation starts with ("Attestations")."""

    rollup: RollupId
    height: Height

    @property
    def digest(self) -> Digest:
        """The digest that executors sign ("Attestations")."""
        return hash_tagged(Tag.ATTESTATION, encode(self))

    def to_fields(self) -> tuple[object, ...]:
        """Return the attestation's array without its kind, as the item of an executor certificate holds it ("Item")."""
        return to_array(self)[1:]


@dataclass(frozen=True)
class BundleVerdict:
    """A rollup's verdict on a bundle, which counts only if its assumption proves true (A9c)."""

    rollup: RollupId
    bundle_id: Digest
    verdict: Verdict
    reason: Annotated[str, Range(0, 128)]
    outputs: Annotated[tuple[LegOutput, ...], Range(0, 1_024)]
    assumption: Digest

    @property
    def digest(self) -> Digest:
        """The digest that stands for this verdict in the digest of a list ("VerdictList")."""
        return hash_tagged(Tag.ATTESTATION, encode((VerdictList.KIND, *to_array(self))))

    def validate(self) -> None:
        """Check that the outputs ascend, that only a NO has a reason, and only a YES outputs ("BundleVerdict")."""
        require(is_ascending((leg, name) for leg, name, _ in self.outputs), "outputs must be strictly ascending")
        if self.verdict == Verdict.YES:
            require(not self.reason, "a YES has no reason")
        else:
            require(re.fullmatch(r"[A-Z][A-Z0-9_]*@[a-z0-9_.\[\]]+", self.reason), "a NO has a <code>@<path>")
            require(not self.outputs, "a NO has no outputs")


@dataclass(frozen=True)
class VerdictList(_Attestation):
    """An executor's verdicts on one verdict group of the block at `height` (A14)."""

    KIND: ClassVar = 2
    group: U32
    revision: U32
    verdicts: Annotated[tuple[BundleVerdict, ...], Range(1, MAX_LISTED_VERDICTS)]

    @property
    def is_early(self) -> bool:
        """Whether the verdicts were signed before their bundles had a block (A9f)."""
        return self.height == 0

    @property
    def digest(self) -> Digest:
        """The digest that the executor signs, which does not depend on the order of the verdicts ("VerdictList")."""
        return self.compute_digest(self.revision, omitted=())

    def compute_digest(self, revision: int, omitted: Iterable[Digest]) -> Digest:
        """Return the digest of a revision of the list that also has the `omitted` verdicts ("VerdictList")."""
        digests = sorted([*(verdict.digest for verdict in self.verdicts), *omitted])
        return hash_tagged(
            Tag.ATTESTATION, encode((self.KIND, self.rollup, self.height, self.group, revision, digests))
        )

    def validate(self) -> None:
        """Check that all verdicts are of the list's rollup and on different bundles ("VerdictList")."""
        require(all(verdict.rollup == self.rollup for verdict in self.verdicts), "a list is of one rollup")
        bundle_ids = {verdict.bundle_id for verdict in self.verdicts}
        require(len(bundle_ids) == len(self.verdicts), "a list has one verdict per bundle")


class ListDifference(NamedTuple):
    """The revision that an executor signed, and the digests of verdicts that a certificate omits ("VerdictList")."""

    revision: U32
    omitted: Annotated[tuple[Digest, ...], Range(0, MAX_LISTED_VERDICTS)]


ListDifferences: TypeAlias = Annotated[tuple[ListDifference, ...], Range(0, MAX_EXECUTORS)]


@dataclass(frozen=True)
class HeartbeatAttestation(_Attestation):
    """The executors of a suspended rollup have caught up to `height` (A13c)."""

    KIND: ClassVar = 3


@dataclass(frozen=True)
class RootAttestation(_Attestation):
    """A rollup's execution entry as of `height` (A11c)."""

    KIND: ClassVar = 4
    resolved_height: Height
    state_root: Digest
    receipt_root: Digest

    def validate(self) -> None:
        """Check that the resolved height is not above the attested one ("RootAttestation")."""
        require(self.resolved_height <= self.height, "resolved_height must be at most height")


@dataclass(frozen=True)
class Assertion(_Attestation):
    """The results of one segment's steps on an optimistic rollup (W10)."""

    KIND: ClassVar = 10
    segment: U64
    start_root: Digest
    results: Annotated[tuple[StepResult, ...], Range(1, MAX_SEGMENT_STEPS)]

    def get_root(self, count: int) -> Digest:
        """Return the asserted state root after the first `count` steps, of which void ones change nothing (W10)."""
        root = self.start_root
        for result in self.results[:count]:
            if isinstance(result, Applied):
                root = result.root
        return root


Attestation: TypeAlias = VerdictList | HeartbeatAttestation | RootAttestation | Assertion


def compute_attestation_signing_bytes(genesis_hash: Digest, attestation: Attestation) -> bytes:
    """Return the bytes that an executor signs (G2)."""
    return compute_signing_bytes(
        genesis_hash=genesis_hash,
        epoch=0,
        kind=SignatureKind.EXECUTOR,
        number=attestation.height,
        digest=attestation.digest,
    )


def compute_assumption(ancestors: Iterable[AncestorOutcome], inputs: Iterable[LegOutput]) -> Digest:
    """Return the hash of the ancestors' outcomes and the inputs that a verdict assumes (A9c)."""
    return hash_tagged(Tag.ASSUMPTION, encode((sorted(ancestors), sorted(inputs))))


def compute_early_assumption(version: Height) -> Digest:
    """Return the assumption of an early verdict on a bundle that has this version (A9f)."""
    return hash_tagged(Tag.VERSION, version.to_bytes(8))


@dataclass(frozen=True)
class ExecutorVote:
    """One executor's signed attestation ("ExecutorVote")."""

    attestation: Attestation
    executor: Annotated[int, Range(0, MAX_EXECUTORS - 1)]
    signature: Signature


@dataclass(frozen=True)
class ExecutorCertificate:
    """An attestation with the signatures of several executors, which is encoded as an item or a proof file (A9)."""

    attestation: Attestation
    signers: tuple[int, ...]
    signatures: tuple[Signature, ...]
    differences: tuple[ListDifference, ...] = ()
    """One for each signer of a list, or none if all have signed exactly `attestation`."""

    @property
    def item_bytes(self) -> bytes:
        """The encoding of the certificate as an entry of the log ("Item")."""
        body = (self.attestation.to_fields(), encode_signers(self.signers), self.differences)
        return encode((self.attestation.KIND, body, self.signatures))

    @property
    def verdicts(self) -> tuple[BundleVerdict, ...]:
        """The certified verdicts, of which only a list has any (A14)."""
        return self.attestation.verdicts if isinstance(self.attestation, VerdictList) else ()

    @property
    def is_early(self) -> bool:
        """Whether the certificate holds early verdicts (A9f)."""
        return isinstance(self.attestation, VerdictList) and self.attestation.is_early

    def check_differences(self) -> None:
        """Raise `DecodeError` unless the differences fit the attestation and the signers ("VerdictList")."""
        if not self.differences:
            return
        is_first_list = isinstance(self.attestation, VerdictList) and self.attestation.revision == 0
        require(is_first_list, "only a list with revision 0 has differences", DecodeError)
        require(len(self.differences) == len(self.signers), "each signer has one difference", DecodeError)
        for _, omitted in self.differences:
            require(len(self.verdicts) + len(omitted) <= MAX_LISTED_VERDICTS, "a signed list is too long", DecodeError)

    def list_signing_bytes(self, genesis_hash: Digest) -> list[bytes]:
        """Return the message that each signer must have signed, given its difference from the list ("VerdictList")."""
        attestation = self.attestation
        if not self.differences or not isinstance(attestation, VerdictList):
            return [compute_attestation_signing_bytes(genesis_hash, attestation)] * len(self.signers)

        digests = [attestation.compute_digest(revision, omitted) for revision, omitted in self.differences]
        return [
            compute_signing_bytes(
                genesis_hash=genesis_hash,
                epoch=0,
                kind=SignatureKind.EXECUTOR,
                number=attestation.height,
                digest=digest,
            )
            for digest in digests
        ]

    def select(self, bundle_ids: Collection[Digest]) -> Self:
        """Return a certificate with the same signatures that omits the verdicts on other bundles ("VerdictList")."""
        assert isinstance(self.attestation, VerdictList)
        kept = tuple(verdict for verdict in self.verdicts if verdict.bundle_id in bundle_ids)
        dropped = [verdict.digest for verdict in self.verdicts if verdict not in kept]
        if not dropped:
            return self

        previous = self.differences or [ListDifference(self.attestation.revision, ())] * len(self.signers)
        differences = [ListDifference(revision, tuple(sorted([*omitted, *dropped]))) for revision, omitted in previous]
        attestation = replace(self.attestation, revision=0, verdicts=kept)
        return replace(self, attestation=attestation, differences=tuple(differences))


def combine_votes(votes: Iterable[ExecutorVote]) -> ExecutorCertificate:
    """Return the certificate of equal votes, or that of the verdicts which lists on one group have in common (A9)."""
    ordered = sorted(votes, key=lambda vote: vote.executor)
    signers = tuple(vote.executor for vote in ordered)
    signatures = tuple(vote.signature for vote in ordered)
    if len({vote.attestation.digest for vote in ordered}) == 1:
        return ExecutorCertificate(ordered[0].attestation, signers, signatures)

    lists = [vote.attestation for vote in ordered if isinstance(vote.attestation, VerdictList)]
    common = lists[0].verdicts
    for verdict_list in lists[1:]:
        common = tuple(verdict for verdict in common if verdict in verdict_list.verdicts)

    differences = []
    for verdict_list in lists:
        omitted = sorted(verdict.digest for verdict in verdict_list.verdicts if verdict not in common)
        differences.append(ListDifference(verdict_list.revision, tuple(omitted)))
    return ExecutorCertificate(replace(lists[0], revision=0, verdicts=common), signers, signatures, tuple(differences))
