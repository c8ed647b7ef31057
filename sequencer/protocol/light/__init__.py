"""Offline verification of proof files, used by the SDK and `sequencer proof verify`.

Each `verify_*` function returns the facts that a file proves or raises `VerificationError`. The caller must still
compare those facts with its question, for example the proven bundle id with the id of its own bundle.

The genesis defines the committees of epochs 0 and 1. For later ones, pass a `LightClient` as `committees`, or call
`verify_trusted`, which also applies the trusting period.

    receipts       The position and outcome of an item.
    effects        The receipts of an Ethereum transaction on every chain that it changed.
    lists          All items of a rollup in a block, or their absence.
    data           The entries that a data rollup published at a height. These proofs are streamed, not files.
    state          The value of a state key.
    solvency       An account's balances, and the total of all claims on an asset.
    directory      The rollups and executors that have joined since the genesis.
    certificates   An attestation by the executors of an external rollup.
    evidence       A validator's misbehaviour.
    client         The light client, which follows committee changes.
    trust          Its starting point and the trusting period.
    follower       The committees that a node knows.
    chain          The steps that these verifiers share.
"""

from collections.abc import Callable
from typing import TypeAlias

from sequencer.protocol.chain.evidence import EVIDENCE_FORMAT
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import CommitteeSource
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.light.certificates import VerifiedCertificate, verify_certificate
from sequencer.protocol.light.chain import VerifiedBlock
from sequencer.protocol.light.client import ForkError, LightClient, TrustExpiredError
from sequencer.protocol.light.effects import VerifiedEffects, verify_effects
from sequencer.protocol.light.evidence import EvidenceSummary, describe_evidence, verify_evidence
from sequencer.protocol.light.lists import VerifiedAbsence, VerifiedList, verify_absence, verify_list, verify_not_listed
from sequencer.protocol.light.receipts import VerifiedInclusion, VerifiedReceipt, verify_inclusion, verify_receipt
from sequencer.protocol.light.solvency import VerifiedSolvency, verify_solvency
from sequencer.protocol.light.state import VerifiedState, verify_state_proof
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.results.proofs import (
    ABSENCE_FORMAT,
    CERTIFICATE_FORMAT,
    EFFECTS_FORMAT,
    INCLUSION_FORMAT,
    LIST_FORMAT,
    RECEIPT_FORMAT,
)
from sequencer.protocol.state.solvency_proof import SOLVENCY_PROOF_FORMAT
from sequencer.protocol.state.state_proof import STATE_PROOF_FORMAT

__all__ = [
    "EvidenceSummary",
    "FileVerifier",
    "ForkError",
    "LightClient",
    "TrustExpiredError",
    "TrustedEpoch",
    "VerifiedAbsence",
    "VerifiedCertificate",
    "VerifiedEffects",
    "VerifiedFile",
    "VerifiedInclusion",
    "VerifiedList",
    "VerifiedReceipt",
    "VerifiedSolvency",
    "VerifiedState",
    "describe_evidence",
    "verify_absence",
    "verify_certificate",
    "verify_effects",
    "verify_evidence",
    "verify_file",
    "verify_inclusion",
    "verify_list",
    "verify_not_listed",
    "verify_receipt",
    "verify_solvency",
    "verify_state_proof",
    "verify_trusted",
]

VerifiedFile: TypeAlias = (
    VerifiedReceipt
    | VerifiedInclusion
    | VerifiedList
    | VerifiedAbsence
    | VerifiedState
    | VerifiedEffects
    | VerifiedSolvency
    | VerifiedCertificate
    | EvidenceSummary
)

type FileVerifier[VerifiedT: VerifiedFile] = Callable[[bytes, Genesis, Verifier, CommitteeSource | None], VerifiedT]

_VERIFIERS: dict[str, FileVerifier[VerifiedFile]] = {
    RECEIPT_FORMAT: verify_receipt,
    INCLUSION_FORMAT: verify_inclusion,
    LIST_FORMAT: verify_list,
    ABSENCE_FORMAT: verify_absence,
    STATE_PROOF_FORMAT: verify_state_proof,
    EFFECTS_FORMAT: verify_effects,
    SOLVENCY_PROOF_FORMAT: verify_solvency,
    CERTIFICATE_FORMAT: verify_certificate,
    EVIDENCE_FORMAT: verify_evidence,
}


def verify_file(
    data: bytes, genesis: Genesis, verifier: Verifier, committees: CommitteeSource | None = None
) -> VerifiedFile:
    """Verify a file of any supported format. The arguments and errors are those of `verify_receipt`."""
    for file_format, verify in _VERIFIERS.items():
        # The format string follows a one-byte array header and a one-byte string header.
        if data[2 : 2 + len(file_format)] == file_format.encode():
            return verify(data, genesis, verifier, committees)
    raise VerificationError(f"file: unknown format, expected one of {', '.join(_VERIFIERS)}", check="format")


def verify_trusted[VerifiedT: VerifiedFile](
    verify: FileVerifier[VerifiedT], data: bytes, light: LightClient, now_ms: int
) -> VerifiedT:
    """Call a `verify_*` function, and check that the signers can be trusted. Raises like `LightClient.accept`."""
    proven = verify(data, light.genesis, light.verifier, light)
    if isinstance(proven, VerifiedBlock):
        light.accept(proven.certificate, proven.time_ms, now_ms)
    return proven
