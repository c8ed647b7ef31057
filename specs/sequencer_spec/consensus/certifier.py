"""One validator's signing and certification of commitments (E2)."""

from sequencer_spec.consensus.host import EPOCH, Host
from sequencer_spec.consensus.signed_heights import is_catching_up
from sequencer_spec.encoding import require
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote


class Certifier:
    """Signs commitments and assembles their certificates (E2). Handlers raise `InvalidError` to ban the sender."""

    def __init__(self, host: Host) -> None:
        """Start without results or votes, because a restart executes the stored blocks again (R1)."""
        self.host = host
        self.results: dict[int, bytes] = {}
        """The digest of the validator's own commitment at each executed height."""
        self.signed_heights: list[int] = []
        self.votes: dict[tuple[int, bytes], dict[int, bytes]] = {}
        """The signatures on each height and digest, by signer."""
        self.certified: dict[int, bytes] = {}
        """The digest that a quorum has signed at each height."""

    @property
    def certified_height(self) -> int:
        """The height of the newest commitment certificate, or 0 if there is none (E2)."""
        certificate = self.host.disk.commitment_certificate
        return 0 if certificate is None else certificate.height

    @property
    def is_halted(self) -> bool:
        """Whether so many signed heights lack a certificate that leaders propose no new batches (E2d)."""
        uncertified = [height for height in self.signed_heights if height > self.certified_height]
        return len(uncertified) >= self.host.genesis.parameters.max_uncertified_commitments

    def on_executed(self, height: int, digest: bytes, is_signed_height: bool) -> None:
        """Record an executed block's commitment, and sign it at a signed height even if it is certified (E2)."""
        self.results[height] = digest
        self.compare_with_certified(height)
        if not is_signed_height:
            return

        self.signed_heights.append(height)
        max_lag = self.host.genesis.parameters.max_delivery_lag
        if not self.host.can_sign or is_catching_up(height, self.certified_height, max_lag):
            return

        signature = self.host.sign(SignatureKind.COMMITMENT, height, digest)
        vote = CommitmentVote(EPOCH, height, digest, signature)
        self.host.broadcast(vote)
        self.on_vote(self.host.index, vote)

    def on_vote(self, peer: int, vote: CommitmentVote) -> None:
        """Count a vote on an uncertified commitment, and form the certificate if it completes a quorum (E2)."""
        require(vote.epoch == EPOCH, "a vote belongs to the current epoch")
        if vote.height <= self.certified_height:
            return

        votes = self.votes.setdefault((vote.height, vote.digest), {})
        votes.setdefault(peer, vote.signature)
        quorum = self.host.collect_quorum(SignatureKind.COMMITMENT, vote.height, vote.digest, votes)
        if quorum is not None:
            certificate = CommitmentCertificate(
                epoch=EPOCH,
                height=vote.height,
                digest=vote.digest,
                signer_bitmap=quorum.signer_bitmap,
                signatures=quorum.signatures,
            )
            self.on_certificate(certificate)

    def on_certificate(self, certificate: CommitmentCertificate) -> None:
        """Adopt a newer commitment certificate, unless it contradicts the validator's own result (E2)."""
        if certificate.height <= self.certified_height:
            return

        certificate.verify(self.host.genesis.hash, self.host.genesis.committee)
        self.certified[certificate.height] = certificate.digest
        self.compare_with_certified(certificate.height)
        if not self.host.disk.has_alarm:
            self.host.disk.commitment_certificate = certificate

    def compare_with_certified(self, height: int) -> None:
        """Raise the alarm if a quorum has certified a commitment other than the validator's at this height (E2c)."""
        if height in self.results and height in self.certified and self.certified[height] != self.results[height]:
            self.host.disk.has_alarm = True
