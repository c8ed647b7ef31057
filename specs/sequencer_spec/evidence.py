"""Evidence that a validator is faulty (objects.md, "Evidence"; X1-X7).

Each `verify` method raises `InvalidError` unless the evidence proves the offence. The model covers only
epochs 0 and 1, whose committee is that of the genesis.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.consensus.voting import list_invalid_lanes
from sequencer_spec.encoding import U64, Range, encode, require
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.signatures import EQUIVOCATIONS, SignatureKind, check_digest_order, compute_signing_bytes, verify
from sequencer_spec.types.batch import BatchHeader, Payload, compute_payload_hash
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Digest, Epoch, Signature, ValidatorIndex

# Evidence names its offence by the number of its rule (X5, X6, X7).
LANE_FORK = 5
DOUBLE_COMMITMENT = 6
INVALID_OBJECT = 7


@dataclass(frozen=True)
class SignedDigest:
    """A validator's signature and the fields that it covers ("SignedDigest")."""

    kind: Annotated[int, Range(1, 6)]
    epoch: Epoch
    signer: ValidatorIndex
    number: U64
    digest: Digest
    signature: Signature

    def validate(self) -> None:
        """Check that a nullify vote names no block ("SignedDigest")."""
        require(self.kind != SignatureKind.NULLIFY or self.digest == ZERO_DIGEST, "a nullify vote has the zero digest")

    def verify(self, genesis: Genesis) -> None:
        """Check that the signer is in a committee that the genesis defines, and made the signature ("Evidence")."""
        require(self.epoch <= 1, "the genesis must define the epoch's committee")
        require(self.signer < len(genesis.validators), "the signer must be in the committee")
        message = compute_signing_bytes(
            genesis_hash=genesis.hash,
            epoch=self.epoch,
            kind=self.kind,
            number=self.number,
            digest=self.digest,
        )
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
        """Check that the two digests have their canonical order ("Evidence")."""
        check_digest_order(self.rule, self.first, self.second)

    def list_signed_digests(self) -> list[SignedDigest]:
        """Return the two conflicting signatures, each with the kind that the offence implies (X1-X6)."""
        halves = []
        for kind, (digest, signature) in zip(EQUIVOCATIONS[self.rule], (self.first, self.second), strict=True):
            signed = SignedDigest(
                kind=kind,
                epoch=self.epoch,
                signer=self.signer,
                number=self.number,
                digest=digest,
                signature=signature,
            )
            halves.append(signed)
        return halves

    def verify(self, genesis: Genesis) -> None:
        """Check that the validator made both conflicting signatures (X1-X6)."""
        for signed in self.list_signed_digests():
            signed.verify(genesis)


@dataclass(frozen=True)
class InvalidProposal:
    """A signed proposal whose cut is invalid relative to its parent's (X7, V5)."""

    KIND: ClassVar = "ssq-evidence-1"
    rule: Annotated[int, Range(INVALID_OBJECT, INVALID_OBJECT)]
    kind: Annotated[int, Range(SignatureKind.PROPOSAL, SignatureKind.PROPOSAL)]
    signer: ValidatorIndex
    header: BlockHeader
    signature: Signature
    parent: BlockHeader

    def verify(self, genesis: Genesis) -> None:
        """Check that the validator signed the proposal, and that its cut is invalid relative to the parent's (X7)."""
        header = self.header
        parent = self.parent
        signed = SignedDigest(
            kind=self.kind,
            epoch=header.epoch,
            signer=self.signer,
            number=header.view,
            digest=header.digest,
            signature=self.signature,
        )
        signed.verify(genesis)

        require(parent.digest == header.parent_digest, "the parent must be the proposal's")
        require(len(header.cut) == len(parent.cut) == len(genesis.validators), "there must be one tip per validator")
        require(list_invalid_lanes(header, parent, genesis.parameters.max_lane_advance), "the cut is valid")


@dataclass(frozen=True)
class InvalidBatch:
    """A signed batch header that declares an excessive or incorrect size (X7)."""

    KIND: ClassVar = "ssq-evidence-1"
    rule: Annotated[int, Range(INVALID_OBJECT, INVALID_OBJECT)]
    kind: Annotated[int, Range(SignatureKind.BATCH_HEADER, SignatureKind.BATCH_HEADER)]
    header: BatchHeader
    signature: Signature
    payload: Payload

    @property
    def signer(self) -> ValidatorIndex:
        """The validator that signed the invalid batch, which is the owner of its lane (X7)."""
        return self.header.lane

    def verify(self, genesis: Genesis) -> None:
        """Check that the lane's owner signed the header, and that its size is excessive or false (X7)."""
        header = self.header
        limit = genesis.parameters.max_batch_bytes
        signed = SignedDigest(
            kind=self.kind,
            epoch=header.epoch,
            signer=header.lane,
            number=header.position,
            digest=header.digest,
            signature=self.signature,
        )
        signed.verify(genesis)

        if header.payload_bytes > limit:
            require(not self.payload, "the payload must be empty")
        else:
            require(len(self.payload) <= limit, "the payload is too long")
            require(compute_payload_hash(self.payload) == header.payload_hash, "the owner has not signed the payload")
            require(len(self.payload) != header.payload_bytes, "the declared size is correct")


Evidence: TypeAlias = Equivocation | InvalidProposal | InvalidBatch


def compute_evidence_id(evidence: Evidence) -> Digest:
    """Return the hash that identifies the evidence ("Hashes")."""
    return hash_tagged(Tag.EVIDENCE, encode(evidence))
