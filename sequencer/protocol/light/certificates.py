"""Verification of executor certificates, which attest a verdict, heartbeat or roots of an external rollup (A9).

A certified verdict does not prove a bundle's outcome. It counts only once it is ordered and its assumptions about
earlier bundles have proved true. Use a receipt for the outcome.
"""

from dataclasses import dataclass, replace

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import CommitteeSource
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.display import readable
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.attestation import Attestation
from sequencer.protocol.items.certificate_checks import check_certificate
from sequencer.protocol.light.chain import decode_file, select_genesis
from sequencer.protocol.results.proofs import decode_certificate_file


@readable()
@dataclass(frozen=True, slots=True)
class VerifiedCertificate:
    """An attestation that at least one honest executor signed, provided that most of the executors are honest."""

    attestation: Attestation
    executors: tuple[str, ...]
    """The names of the signers."""


def verify_certificate(
    data: bytes, genesis: Genesis, verifier: Verifier, committees: CommitteeSource | None = None
) -> VerifiedCertificate:
    """Verify an executor certificate file, or raise `VerificationError`.

    The file names no genesis, so it may be from before any upgrade that `committees` has followed.
    """
    certificate = decode_file(decode_certificate_file, data)
    rejection = check_certificate(certificate, genesis.item_rules, verifier)
    signed_under = genesis
    while rejection is not None and signed_under.is_upgrade:
        earlier = select_genesis(signed_under.first_epoch - 1, genesis, committees)
        if earlier.first_epoch >= signed_under.first_epoch:
            break
        signed_under = earlier
        if check_certificate(certificate, replace(genesis.item_rules, genesis_hash=earlier.hash), verifier) is None:
            rejection = None
    if rejection is not None:
        field = rejection.path.removeprefix("item.").removeprefix("body.")
        raise VerificationError(f"certificate: {field}: {rejection.detail}", check=f"certificate.{field}")
    executors = genesis.get_rollup(certificate.attestation.rollup).executors
    return VerifiedCertificate(certificate.attestation, tuple(executors[index].name for index in certificate.signers))
