"""Consensus votes and certificates (objects.md, "Vote" and "Certificate")."""

import enum
from dataclasses import dataclass

from sequencer_spec.encoding import require
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.signatures import compute_signing_bytes, decode_signers
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.primitives import Digest, Epoch, Signature, SignerBitmap, View


class VoteKind(enum.IntEnum):
    """The signature kinds that are consensus votes ("Vote")."""

    NOTARIZE = 2
    NULLIFY = 3
    FINALIZE = 4


@dataclass(frozen=True)
class Certificate:
    """A quorum's matching votes: a notarization, a nullification or a finalization ("Certificate")."""

    kind: VoteKind
    epoch: Epoch
    view: View
    digest: Digest
    signer_bitmap: SignerBitmap
    signatures: tuple[Signature, ...]

    def validate(self) -> None:
        """Check that each signer has a signature, and that a nullification names no block ("Certificate")."""
        require(len(self.signatures) == len(self.signers), "there must be one signature per signer")
        require(self.kind != VoteKind.NULLIFY or self.digest == ZERO_DIGEST, "a nullification has the zero digest")

    @property
    def signers(self) -> tuple[int, ...]:
        """The indices of the signing validators in ascending order ("Signer bitmaps")."""
        return decode_signers(self.signer_bitmap)

    def verify(self, genesis_hash: Digest, committee: Committee) -> None:
        """Raise `InvalidError` unless a quorum of the committee signed the vote (C2)."""
        message = compute_signing_bytes(
            genesis_hash=genesis_hash,
            epoch=self.epoch,
            kind=self.kind,
            number=self.view,
            digest=self.digest,
        )
        committee.verify_quorum(self.epoch, self.signers, self.signatures, message)


@dataclass(frozen=True)
class Vote:
    """The vote of the authenticated peer that sends it (G4)."""

    kind: VoteKind
    epoch: Epoch
    view: View
    digest: Digest
    signature: Signature
    is_resend: bool = False
    entry_certificate: Certificate | None = None

    def validate(self) -> None:
        """Check that a nullify vote names no block, and that no other vote has an entry certificate ("Vote")."""
        if self.kind == VoteKind.NULLIFY:
            require(self.digest == ZERO_DIGEST, "a nullify vote has the zero digest")
        else:
            require(self.entry_certificate is None, "only a nullify vote has an entry certificate")

    def compute_signing_bytes(self, genesis_hash: Digest) -> bytes:
        """Return the bytes that the voter signs, which omit `is_resend` and the entry certificate (G2)."""
        return compute_signing_bytes(
            genesis_hash=genesis_hash,
            epoch=self.epoch,
            kind=self.kind,
            number=self.view,
            digest=self.digest,
        )
