"""Verify without executing and without IO; trust nothing but the genesis.

chain         commitments h..H under a certificate
receipts      what became of a bundle
inclusion     where an item and all legs of a bundle stand
lists         all that a height holds for a rollup, or that it holds nothing
proofs        what a state key held
messages      that a message between rollups was sent
certificates  what the executors of a split rollup attest
evidence      that a validator signed what no correct validator signs
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from sequencer.crypto.signatures import Verifier
from sequencer.errors import VerificationError
from sequencer.light.certificates import VerifiedCertificate, verify_certificate
from sequencer.light.evidence import EvidenceSummary, describe_evidence, verify_evidence
from sequencer.light.lists import VerifiedAbsence, VerifiedList, verify_absence, verify_list, verify_not_listed
from sequencer.light.receipts import VerifiedInclusion, VerifiedReceipt, verify_inclusion, verify_receipt
from sequencer.light.state import VerifiedMessage, VerifiedState, verify_message, verify_state_proof
from sequencer.state.state_proof import STATE_PROOF_FORMAT
from sequencer.types.evidence import EVIDENCE_FORMAT
from sequencer.types.genesis import Genesis
from sequencer.types.proofs import (
    ABSENCE_FORMAT,
    CERTIFICATE_FORMAT,
    INCLUSION_FORMAT,
    LIST_FORMAT,
    MESSAGE_FORMAT,
    RECEIPT_FORMAT,
)

__all__ = [
    "EvidenceSummary",
    "VerifiedAbsence",
    "VerifiedCertificate",
    "VerifiedFile",
    "VerifiedInclusion",
    "VerifiedList",
    "VerifiedMessage",
    "VerifiedReceipt",
    "VerifiedState",
    "describe_evidence",
    "verify_absence",
    "verify_certificate",
    "verify_evidence",
    "verify_file",
    "verify_inclusion",
    "verify_list",
    "verify_message",
    "verify_not_listed",
    "verify_receipt",
    "verify_state_proof",
]

VerifiedFile: TypeAlias = (
    VerifiedReceipt
    | VerifiedInclusion
    | VerifiedList
    | VerifiedAbsence
    | VerifiedState
    | VerifiedMessage
    | VerifiedCertificate
    | EvidenceSummary
)
"""What one verified file proves."""

_VERIFIERS: dict[str, Callable[[bytes, Genesis, Verifier], VerifiedFile]] = {
    RECEIPT_FORMAT: verify_receipt,
    INCLUSION_FORMAT: verify_inclusion,
    LIST_FORMAT: verify_list,
    ABSENCE_FORMAT: verify_absence,
    STATE_PROOF_FORMAT: verify_state_proof,
    MESSAGE_FORMAT: verify_message,
    CERTIFICATE_FORMAT: verify_certificate,
    EVIDENCE_FORMAT: verify_evidence,
}
"""By the text with which the array begins."""


def verify_file(data: bytes, genesis: Genesis, verifier: Verifier) -> VerifiedFile:
    """Verify a proof file or evidence, whichever the bytes say they are; raises `VerificationError`."""
    for file_format, verify in _VERIFIERS.items():
        # The format is the first field of the array: one byte for the array, one for the text, the text.
        if data[2 : 2 + len(file_format)] == file_format.encode():
            return verify(data, genesis, verifier)
    raise VerificationError(f"file: is none of {', '.join(_VERIFIERS)}")
