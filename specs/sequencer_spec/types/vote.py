"""Consensus votes and certificates (objects.md, "Vote" and "Certificate")."""

import enum
from dataclasses import dataclass

from sequencer_spec.encoding import require
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.signatures import compute_signing_bytes, decode_signers
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.primitives import Digest, Epoch, Signature, SignerBitmap, View


class VoteKind(enum.IntEnum):
    """The signature kinds that are consensus votes."""

    NOTARIZE = 2
    NULLIFY = 3
    FINALIZE = 4


@dataclass(frozen=True)
class Certificate:
    """A quorum's matching votes."""

    kind: VoteKind
    epoch: Epoch
    view: View
    digest: Digest
    signer_bitmap: SignerBitmap
    signatures: tuple[Signature, ...]

    def validate(self) -> None:
        require(len(self.signatures) == len(self.signers), "there must be one signature per signer")
        require(self.kind != VoteKind.NULLIFY or self.digest == ZERO_DIGEST, "a nullification has the zero digest")

    @property
    def signers(self) -> tuple[int, ...]:
        return decode_signers(self.signer_bitmap)

    def verify(self, genesis_hash: Digest, committee: Committee) -> None:
        """Raise `InvalidError` unless a quorum of the committee signed the vote (C2)."""
        message = compute_signing_bytes(genesis_hash, self.epoch, self.kind, self.view, self.digest)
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
        if self.kind == VoteKind.NULLIFY:
            require(self.digest == ZERO_DIGEST, "a nullify vote has the zero digest")
        else:
            require(self.entry_certificate is None, "only a nullify vote has an entry certificate")

    def compute_signing_bytes(self, genesis_hash: Digest) -> bytes:
        return compute_signing_bytes(genesis_hash, self.epoch, self.kind, self.view, self.digest)
