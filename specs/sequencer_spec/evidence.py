"""Evidence that a validator is faulty (objects.md, "Evidence"; X1-X7).

Each `verify` method raises `InvalidError` unless the evidence proves the offence.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.consensus.voting import list_invalid_lanes
from sequencer_spec.encoding import U64, Range, encode, require
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.signatures import EQUIVOCATIONS, SignatureKind, compute_signing_bytes, verify
from sequencer_spec.types.batch import BatchHeader, Payload, compute_payload_hash
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Digest, Epoch, Signature, ValidatorIndex


@dataclass(frozen=True)
class SignedDigest:
    """A validator's signature and the fields that it covers."""

    kind: Annotated[int, Range(1, 6)]
    epoch: Epoch
    signer: ValidatorIndex
    number: U64
    digest: Digest
    signature: Signature

    def validate(self) -> None:
        require(self.kind != SignatureKind.NULLIFY or self.digest == ZERO_DIGEST, "a nullify vote has the zero digest")

    def verify(self, genesis: Genesis) -> None:
        require(self.epoch <= 1, "the genesis must define the epoch's committee")
        require(self.signer < len(genesis.validators), "the signer must be in the committee")
        message = compute_signing_bytes(genesis.hash, self.epoch, self.kind, self.number, self.digest)
        require(verify(genesis.validators[self.signer].public_key, message, self.signature), "invalid signature")


@dataclass(frozen=True)
class Equivocation:
    """Two conflicting signatures of one validator (X1-X6)."""

    KIND: ClassVar = "ssq-evidence-1"
    rule: Annotated[int, Range(1, 6)]
    epoch: Epoch
    signer: ValidatorIndex
    number: U64
    first: tuple[Digest, Signature]
    second: tuple[Digest, Signature]

    def validate(self) -> None:
        if self.rule == 3:
            require(self.first[0] == ZERO_DIGEST, "a nullify vote has the zero digest")
        else:
            require(self.first[0] < self.second[0], "the first digest must be less than the second")

    def verify(self, genesis: Genesis) -> None:
        for kind, signed in zip(EQUIVOCATIONS[self.rule], (self.first, self.second), strict=True):
            SignedDigest(kind, self.epoch, self.signer, self.number, *signed).verify(genesis)


@dataclass(frozen=True)
class InvalidProposal:
    """A signed proposal whose cut violates V5 (X7)."""

    KIND: ClassVar = "ssq-evidence-1"
    rule: Annotated[int, Range(7, 7)]
    kind: Annotated[int, Range(SignatureKind.PROPOSAL, SignatureKind.PROPOSAL)]
    signer: ValidatorIndex
    header: BlockHeader
    signature: Signature
    parent: BlockHeader

    def verify(self, genesis: Genesis) -> None:
        header, parent = self.header, self.parent
        SignedDigest(self.kind, header.epoch, self.signer, header.view, header.digest, self.signature).verify(genesis)
        require(parent.digest == header.parent_digest, "the parent must be the proposal's")
        require(len(header.cut) == len(parent.cut) == len(genesis.validators), "there must be one tip per validator")
        require(list_invalid_lanes(header, parent, genesis.parameters.max_lane_advance), "the cut is valid")


@dataclass(frozen=True)
class InvalidBatch:
    """A signed batch header that declares an excessive or incorrect size (X7)."""

    KIND: ClassVar = "ssq-evidence-1"
    rule: Annotated[int, Range(7, 7)]
    kind: Annotated[int, Range(SignatureKind.BATCH_HEADER, SignatureKind.BATCH_HEADER)]
    header: BatchHeader
    signature: Signature
    payload: Payload

    @property
    def signer(self) -> ValidatorIndex:
        return self.header.lane

    def verify(self, genesis: Genesis) -> None:
        header, limit = self.header, genesis.parameters.max_batch_bytes
        SignedDigest(self.kind, header.epoch, header.lane, header.position, header.digest, self.signature).verify(
            genesis
        )
        if header.payload_bytes > limit:
            require(not self.payload, "the payload must be empty")
        else:
            require(len(self.payload) <= limit, "the payload is too long")
            require(compute_payload_hash(self.payload) == header.payload_hash, "the owner has not signed the payload")
            require(len(self.payload) != header.payload_bytes, "the declared size is correct")


Evidence: TypeAlias = Equivocation | InvalidProposal | InvalidBatch


def compute_evidence_id(evidence: Evidence) -> Digest:
    """Return the hash that identifies the evidence."""
    return hash_tagged(Tag.EVIDENCE, encode(evidence))
