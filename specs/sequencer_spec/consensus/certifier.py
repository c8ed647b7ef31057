"""One validator's signing and certification of commitments (E2)."""

from __future__ import annotations

from sequencer_spec.consensus.host import EPOCH, Host
from sequencer_spec.consensus.signed_heights import is_catching_up
from sequencer_spec.encoding import require
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote


class Certifier:
    """Signs commitments and assembles their certificates. Handlers raise `InvalidError` to ban the sender."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.results: dict[int, bytes] = {}
        """The digest of the validator's own commitment at each executed height."""
        self.signed_heights: list[int] = []
        self.votes: dict[tuple[int, bytes], dict[int, bytes]] = {}
        self.certified: dict[int, bytes] = {}

    @property
    def certified_height(self) -> int:
        """The height of the newest certificate."""
        certificate = self.host.disk.commitment_certificate
        return 0 if certificate is None else certificate.height

    @property
    def is_halted(self) -> bool:
        """Whether so many signed heights lack a certificate that leaders propose no new batches."""
        uncertified = sum(height > self.certified_height for height in self.signed_heights)
        return uncertified >= self.host.genesis.parameters.max_uncertified_commitments

    def on_executed(self, height: int, digest: bytes, is_signed_height: bool) -> None:
        """Sign the commitment of a signed height, even if it is already certified."""
        self.results[height] = digest
        self.compare(height)
        if not is_signed_height:
            return
        self.signed_heights.append(height)
        max_lag = self.host.genesis.parameters.max_delivery_lag
        if self.host.can_sign and not is_catching_up(height, self.certified_height, max_lag):
            vote = CommitmentVote(EPOCH, height, digest, self.host.sign(SignatureKind.COMMITMENT, height, digest))
            self.host.send(None, vote)
            self.on_vote(self.host.index, vote)

    def on_vote(self, peer: int, vote: CommitmentVote) -> None:
        """Count a vote for a height that has no certificate yet."""
        require(vote.epoch == EPOCH, "a vote belongs to the current epoch")
        if vote.height > self.certified_height:
            votes = self.votes.setdefault((vote.height, vote.digest), {})
            votes.setdefault(peer, vote.signature)
            if quorum := self.host.collect_quorum(SignatureKind.COMMITMENT, vote.height, vote.digest, votes):
                self.on_certificate(CommitmentCertificate(EPOCH, vote.height, vote.digest, *quorum))

    def on_certificate(self, certificate: CommitmentCertificate) -> None:
        """Adopt a newer certificate, unless it contradicts the validator's own result."""
        if certificate.height > self.certified_height:
            certificate.verify(self.host.genesis.hash, self.host.genesis.committee)
            self.certified[certificate.height] = certificate.digest
            self.compare(certificate.height)
            if not self.host.disk.has_alarm:
                self.host.disk.commitment_certificate = certificate

    def compare(self, height: int) -> None:
        """Raise the alarm if a quorum has certified a result other than the validator's."""
        if height in self.results and self.certified.get(height, self.results[height]) != self.results[height]:
            self.host.disk.has_alarm = True
