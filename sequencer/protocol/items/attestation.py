"""Attestations, the execution results that an external rollup's executors sign (A9, A13).

Validators do not execute an external rollup. Each of its executors gossips signed attestations as `ExecutorVote`s.
Enough matching votes to include an honest executor form an `ExecutorCertificate`, which takes effect once it is
ordered in the log like any other item.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, ClassVar, TypeAlias

from msgspec import Meta, structs

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.kinds import MAX_EXECUTORS
from sequencer.protocol.codec import U64, WireStruct, cached_property, convert, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import DecodeError, LocalError, PeerError
from sequencer.protocol.items.bundle import MAX_OPERATIONS_PER_LEG, Identifier
from sequencer.protocol.items.leaves import LegIndex
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.steps import MAX_SEGMENT_STEPS, Applied, StepResult
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.protocol.primitives import Digest, Epoch, Height, RollupId, Signature
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes, encode_signers

MAX_VERDICT_REASON_BYTES = 128
MAX_OUTPUTS = MAX_LEGS * MAX_OPERATIONS_PER_LEG
"""Limit on the outputs of a verdict. An operation produces at most one."""
EXECUTOR_EPOCH: Epoch = 0
"""The epoch in every executor signature, so that a vote stays valid for as long as its key holds the seat (A52)."""

_REASON = re.compile(r"[A-Z][A-Z0-9_]*@[a-z0-9_.\[\]]+\Z")

LegOutput: TypeAlias = tuple[LegIndex, Identifier, U64]
"""The leg, name and amount of a value that later legs can refer to (A15)."""
AncestorOutcome: TypeAlias = tuple[Digest, Status, Digest]
"""The id, outcome and assumption of an ancestor, an earlier item on which a verdict directly depends (A9)."""
ExecutorBitmap: TypeAlias = Annotated[bytes, Meta(max_length=MAX_EXECUTORS // 8)]
ExecutorSignatures: TypeAlias = Annotated[tuple[Signature, ...], Meta(max_length=MAX_EXECUTORS)]


class AttestationKind(enum.IntEnum):
    """The tag of an attestation, which is also the kind of the item that certifies it."""

    VERDICT = 2
    HEARTBEAT = 3
    ROOT = 4
    ASSERTION = 10


class Verdict(enum.IntEnum):
    """Whether a bundle's legs succeed on one rollup. The bundle commits only if every verdict is YES (A8)."""

    YES = 1
    NO = 2


class _Attestation(WireStruct, frozen=True, dict=True, tag_field="kind"):
    KIND: ClassVar[AttestationKind]
    rollup: RollupId

    @cached_property
    def digest(self) -> Digest:
        """The hash that executors sign."""
        return hash_tagged(Tag.ATTESTATION, encode(self))

    @property
    def number(self) -> int:
        """The number in the signed bytes: the attested height, or 0 for a verdict."""
        return getattr(self, "height", 0)

    def to_fields(self) -> tuple[object, ...]:
        """Return the fields without the tag, for encodings in which the context determines the kind."""
        return structs.astuple(self)


class VerdictAttestation(_Attestation, frozen=True, tag=AttestationKind.VERDICT.value):
    """A rollup's verdict on a bundle. It may be speculative, and counts only if its assumption proves true (A9)."""

    KIND = AttestationKind.VERDICT
    bundle_id: Digest
    verdict: Verdict
    reason: Annotated[str, Meta(max_length=MAX_VERDICT_REASON_BYTES)]
    outputs: Annotated[tuple[LegOutput, ...], Meta(max_length=MAX_OUTPUTS)]
    """The outputs that legs on other rollups refer to (A15)."""
    assumption: Digest
    """The hash of the ancestors' outcomes and the inputs on which the verdict relies (see `compute_assumption`)."""

    def validate(self) -> None:
        if (self.verdict is Verdict.YES) != (self.reason == "") or (self.reason and not _REASON.match(self.reason)):
            raise DecodeError("reason", "must be empty for YES and <code>@<path> for NO")
        if any(left[:2] >= right[:2] for left, right in pairwise(self.outputs)):
            raise DecodeError("outputs", "must be strictly ascending by leg and name")
        if self.outputs and self.verdict is Verdict.NO:
            raise DecodeError("outputs", "must be empty for NO")


class HeartbeatAttestation(_Attestation, frozen=True, tag=AttestationKind.HEARTBEAT.value):
    """Reports that the executors of a rollup that was suspended for timing out have caught up to `height` (A13)."""

    KIND = AttestationKind.HEARTBEAT
    height: Height


class RootAttestation(_Attestation, frozen=True, tag=AttestationKind.ROOT.value):
    """A rollup's roots at `height`. Once certified, they anchor its state proofs (A11)."""

    KIND = AttestationKind.ROOT
    height: Height
    resolved_height: Height
    """All items that touch the rollup at or below this height are decided."""
    state_root: Digest
    receipt_root: Digest

    def validate(self) -> None:
        if self.resolved_height > self.height:
            raise DecodeError("resolved_height", "must be at most height")


class Assertion(_Attestation, frozen=True, tag=AttestationKind.ASSERTION.value):
    """The results of one segment's steps on an optimistic rollup. A false one costs its signers their stake (W10)."""

    KIND = AttestationKind.ASSERTION
    height: Height
    """The height at which it was signed, which lets executors sign it anew. Execution ignores it."""
    segment: U64
    start_root: Digest
    results: Annotated[tuple[StepResult, ...], Meta(min_length=1, max_length=MAX_SEGMENT_STEPS)]

    def get_root(self, count: int) -> Digest:
        """Return the asserted state root after the first `count` steps."""
        roots = (result.root for result in reversed(self.results[:count]) if isinstance(result, Applied))
        return next(roots, self.start_root)


Attestation: TypeAlias = VerdictAttestation | HeartbeatAttestation | RootAttestation | Assertion


def attestation_from_fields(kind: int, fields: tuple[object, ...], path: str) -> Attestation:
    """Validate the result of `to_fields` and rebuild the attestation, or raise `DecodeError`."""
    attestation: Attestation = convert((kind, *fields), Attestation, path)
    return attestation


def compute_attestation_signing_bytes(genesis_hash: Digest, attestation: Attestation) -> bytes:
    """Return the 85 bytes that an executor signs (G2, A9)."""
    return compute_signing_bytes(
        genesis_hash, EXECUTOR_EPOCH, SignatureKind.EXECUTOR, attestation.number, attestation.digest
    )


class ExecutorVote(WireStruct, frozen=True):
    """One executor's signature on an attestation (A14)."""

    attestation: Attestation
    executor: Annotated[int, Meta(ge=0, lt=MAX_EXECUTORS)]
    """The signer's index in the rollup's executor set."""
    signature: Signature

    def verify(self, genesis: Genesis, verifier: Verifier) -> None:
        """Raise `PeerError` unless the signer is an executor of the rollup and the signature is valid (A9)."""
        rollup = self.attestation.rollup
        executors = genesis.item_rules.executor_sets.get(rollup)
        if executors is None:
            raise PeerError(f"vote: rollup {rollup} has no executor set", check="vote.rollup")
        if self.executor >= len(executors.public_keys):
            raise PeerError(f"vote: rollup {rollup} has no executor {self.executor}", check="vote.executor")
        message = compute_attestation_signing_bytes(genesis.hash, self.attestation)
        if not verifier(executors.public_keys[self.executor], message, self.signature):
            raise PeerError(f"vote: invalid signature from executor {self.executor}", check="vote.signature")


@dataclass(frozen=True)
class ExecutorCertificate:
    """An attestation with the signatures of a threshold of the rollup's executors (A9).

    It is not a wire struct because it has two encodings, one as an item and one as a proof file.
    """

    attestation: Attestation
    signers: tuple[int, ...]
    """Indices in the rollup's executor set, in ascending order."""
    signatures: tuple[Signature, ...]

    @cached_property
    def item_bytes(self) -> bytes:
        """The encoding as an item: [kind, [attestation fields, signer bitmap], signatures]."""
        body = (self.attestation.to_fields(), encode_signers(self.signers))
        return encode((self.attestation.KIND, body, self.signatures))


def make_executor_certificate(votes: Iterable[ExecutorVote]) -> ExecutorCertificate:
    """Combine the votes of distinct executors.

    Raises:
        LocalError: If there are no votes or their attestations differ.
    """
    ordered = sorted(votes, key=lambda vote: vote.executor)
    if len({vote.attestation.digest for vote in ordered}) != 1:
        raise LocalError("a certificate needs votes on exactly one attestation")
    signers = tuple(vote.executor for vote in ordered)
    signatures = tuple(vote.signature for vote in ordered)
    return ExecutorCertificate(ordered[0].attestation, signers, signatures)


def compute_assumption(ancestors: Iterable[AncestorOutcome], inputs: Iterable[LegOutput]) -> Digest:
    """Hash the premises of a verdict: the outcomes of its direct ancestors and its inputs from other rollups (A9, A15).

    Each ancestor contributes its own assumption, so the hash also covers all indirect premises. The order of the
    elements does not matter.
    """
    # mutant: inputs_unbound
    return hash_tagged(Tag.ASSUMPTION, encode((sorted(ancestors), sorted(inputs))))
