"""Offline verification of proof files, used by the SDK and `sequencer verify`. It trusts only the genesis.

Each `verify_*` function returns the facts that a file proves or raises `VerificationError`. The caller must still
compare those facts with its question, for example the proven bundle id with the id of its own bundle.

    receipts       The position and outcome of an item.
    lists          All items of a rollup in a block, or their absence.
    data           The entries that a data rollup published at a height. These proofs are streamed, not files.
    state          The value of a state key, or a message in a rollup's outbox.
    certificates   An attestation by the executors of an external rollup.
    evidence       A validator's misbehaviour.
    chain          The steps that these verifiers share.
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


def verify_file(data: bytes, genesis: Genesis, verifier: Verifier) -> VerifiedFile:
    """Verify a file of any supported format, or raise `VerificationError`."""
    for file_format, verify in _VERIFIERS.items():
        # The format string follows a one-byte array header and a one-byte string header.
        if data[2 : 2 + len(file_format)] == file_format.encode():
            return verify(data, genesis, verifier)
    raise VerificationError(f"file: unknown format, expected one of {', '.join(_VERIFIERS)}", check="format")
