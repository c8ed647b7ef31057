"""Votes and certificates of the Simplex consensus protocol.

In each view, validators vote to *notarize* the leader's block, or to *nullify* (skip) the view after a timeout. A
validator that sees the block notarized and has not voted to nullify then votes to *finalize* it. Matching votes from
a quorum form a certificate: a notarization, a nullification or a finalization.
"""

import enum
from functools import cached_property

from sequencer.protocol.codec import WireStruct
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.primitives import Digest, Epoch, Signature, ValidatorIndex, View
from sequencer.protocol.signing import (
    QuorumSignatures,
    SignatureKind,
    SignerBitmap,
    compute_signing_bytes,
    decode_signers,
    verify_signer_set,
)


class VoteKind(enum.IntEnum):
    """The subset of signature kinds that are consensus votes."""

    NOTARIZE = SignatureKind.NOTARIZE
    NULLIFY = SignatureKind.NULLIFY
    FINALIZE = SignatureKind.FINALIZE


class Certificate(WireStruct, frozen=True, dict=True):
    """A quorum's votes of one kind for the same view and block (C2)."""

    kind: VoteKind
    epoch: Epoch
    view: View
    digest: Digest
    """The block digest, or zero for a nullification."""
    signer_bitmap: SignerBitmap
    signatures: QuorumSignatures

    @cached_property
    def signers(self) -> tuple[ValidatorIndex, ...]:
        """The signing validators in ascending order."""
        return decode_signers(self.signer_bitmap)

    def validate(self) -> None:
        if len(self.signers) != len(self.signatures):
            raise DecodeError("signatures", f"must have {len(self.signers)} elements, one per signer")
        if self.kind is VoteKind.NULLIFY and self.digest != ZERO_DIGEST:
            raise DecodeError("digest", "must be zero for a nullification")

    def verify(self, genesis_hash: Digest, committee: Committee, verifier: Verifier) -> None:
        """Raise `PeerError` unless the signers are a quorum of `committee` and every signature is valid (C2, I7)."""
        message = compute_signing_bytes(genesis_hash, self.epoch, SignatureKind(self.kind), self.view, self.digest)
        verify_signer_set(self.epoch, self.signers, self.signatures, message, committee, verifier)


class Vote(WireStruct, frozen=True):
    """One validator's vote. The signer is the authenticated peer that sent it (G4)."""

    kind: VoteKind
    epoch: Epoch
    view: View
    digest: Digest
    """The block digest, or zero for a nullify vote."""
    signature: Signature
    is_resend: bool = False
    """Unsigned. A receiver that has left the view responds to a resent vote with the certificate that ended it (F4)."""
    entry_certificate: Certificate | None = None
    """Unsigned. A nullify vote carries the certificate with which the sender entered the view (F3)."""

    def validate(self) -> None:
        if self.kind is VoteKind.NULLIFY and self.digest != ZERO_DIGEST:
            raise DecodeError("digest", "must be zero for a nullify vote")
        if self.kind is not VoteKind.NULLIFY and self.entry_certificate is not None:
            raise DecodeError("entry_certificate", "is allowed only in a nullify vote")

    def compute_signing_bytes(self, genesis_hash: Digest) -> bytes:
        """Return the bytes that `signature` covers."""
        return compute_signing_bytes(genesis_hash, self.epoch, SignatureKind(self.kind), self.view, self.digest)
