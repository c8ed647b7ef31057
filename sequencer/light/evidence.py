"""Verify evidence: which validator signed what no correct validator signs. # X1-X7"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.crypto.signatures import Verifier
from sequencer.errors import DecodeError, VerificationError
from sequencer.types.evidence import (
    Equivocation,
    Evidence,
    EvidenceKind,
    InvalidBatch,
    InvalidProposal,
    compute_evidence_id,
    decode_evidence,
)
from sequencer.types.genesis import Genesis
from sequencer.types.primitives import Digest, Epoch, ValidatorIndex


@dataclass(frozen=True, slots=True)
class EvidenceSummary:
    """What verified evidence proves."""

    evidence_id: Digest
    rule: str
    """X1..X7."""
    offence: str
    """The rule in words."""
    signer: ValidatorIndex
    """The faulty validator."""
    name: str
    """Its name in the genesis."""
    epoch: Epoch
    number_kind: str
    """What `number` counts: view, position or height."""
    number: int
    digests: tuple[Digest, ...]
    """What was signed: two digests that exclude each other, or one that is false by itself."""


_OFFENCES = {
    EvidenceKind.DOUBLE_NOTARIZE: ("view", "notarized two blocks in one view"),
    EvidenceKind.DOUBLE_FINALIZE: ("view", "finalized two blocks in one view"),
    EvidenceKind.NULLIFY_AND_FINALIZE: ("view", "nullified and finalized one view"),
    EvidenceKind.DOUBLE_PROPOSAL: ("view", "proposed two blocks in one view"),
    EvidenceKind.DOUBLE_BATCH: ("position", "signed two batches for one position of its lane"),
    EvidenceKind.DOUBLE_COMMITMENT: ("height", "signed two commitments of one height"),
}


def verify_evidence(data: bytes, genesis: Genesis, verifier: Verifier) -> EvidenceSummary:
    """Return what the evidence proves; raises `VerificationError` naming the step that failed."""
    try:
        evidence = decode_evidence(data)
    except DecodeError as error:
        raise VerificationError(f"decode: {error}") from None
    evidence.verify(genesis, verifier)
    return describe_evidence(evidence, genesis)


def describe_evidence(evidence: Evidence, genesis: Genesis) -> EvidenceSummary:
    """Say what evidence claims, verified or not; its signer must be in the committee."""
    place, offence = _describe_offence(evidence)
    return EvidenceSummary(
        compute_evidence_id(evidence),
        evidence.kind.rule,
        offence,
        evidence.signer,
        genesis.validators[evidence.signer].name,
        evidence.epoch,
        place,
        evidence.number,
        evidence.digests,
    )


def _describe_offence(evidence: Evidence) -> tuple[str, str]:
    match evidence:
        case Equivocation():
            return _OFFENCES[evidence.kind]
        case InvalidProposal():
            return "view", "proposed a cut that its parent does not allow"
        case InvalidBatch():
            return "position", "signed a batch header with a false size"
