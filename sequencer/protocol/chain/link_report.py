"""The message in which a validator names the members of its committee that it cannot reach (F7)."""

from typing import Annotated

from msgspec import Meta, structs

from sequencer.protocol.codec import U64, WireStruct, encode
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.signatures import Signer, Verifier
from sequencer.protocol.errors import PeerError
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE
from sequencer.protocol.primitives import Digest, Epoch, Position, Signature, ValidatorIndex, View
from sequencer.protocol.signing import SignatureKind, SignerBitmap, compute_signing_bytes, decode_signers


class LinkReport(WireStruct, frozen=True):
    """Asks a validator's peers to forward what it misses, and says how far the validator has come.

    The unreachable validators get no HELLO from the author. A peer can pass them this report instead, which is why it
    is signed (D3b).
    """

    epoch: Epoch
    author: ValidatorIndex
    unreachable_bitmap: SignerBitmap
    needs_reports: bool
    """Whether the author has yet to hear from a quorum before it may sign (D3b)."""
    time_ms: U64
    """The author's wall clock, in Unix milliseconds."""
    view: View
    positions: Annotated[tuple[Position, ...], Meta(max_length=MAX_COMMITTEE_SIZE)]
    """For each lane, the highest position that the author has finalized or holds without a gap."""
    signature: Signature | None = None
    """None if the author does not sign, like an observer."""

    def validate(self) -> None:
        decode_signers(self.unreachable_bitmap, "unreachable_bitmap")

    @property
    def unreachable(self) -> frozenset[ValidatorIndex]:
        """The members to which the author has no link."""
        return frozenset(decode_signers(self.unreachable_bitmap))

    def sign(self, genesis_hash: Digest, signer: Signer) -> LinkReport:
        """Return a signed copy. Two reports never conflict, so the signature needs no record in the vote log."""
        return structs.replace(self, signature=signer.sign(self._compute_signing_bytes(genesis_hash)))

    def verify_shape(self, committee: Committee) -> None:
        """Raise `PeerError` unless the report names only members of the committee and has one position per lane."""
        if max((self.author, *self.unreachable)) >= committee.size or len(self.positions) != committee.size:
            raise PeerError(f"link report does not fit a committee of {committee.size}", check="link_report.committee")

    def is_signed(self, genesis_hash: Digest, committee: Committee, verifier: Verifier) -> bool:
        """Return whether the report has its author's valid signature."""
        if self.signature is None:
            return False
        public_key = committee.validators[self.author].public_key
        return verifier(public_key, self._compute_signing_bytes(genesis_hash), self.signature)

    def _compute_signing_bytes(self, genesis_hash: Digest) -> bytes:
        digest = hash_tagged(Tag.LINK_REPORT, encode(structs.replace(self, signature=None)))
        return compute_signing_bytes(genesis_hash, self.epoch, SignatureKind.LINK_REPORT, self.view, digest)
