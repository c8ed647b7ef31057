"""A light client, which follows committee changes during the trusting period (light-client.md)."""

from sequencer_spec.encoding import require
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate
from sequencer_spec.types.committee import Committee, make_committee
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Digest, Epoch

DEVELOPMENT_TIME_MS = 1_767_225_600_000


class LightClient:
    """Its methods raise `InvalidError`. If `now_ms` is None, the trusting period does not apply."""

    def __init__(self, genesis: Genesis, now_ms: int | None = None) -> None:
        self.genesis = genesis
        self.now_ms = now_ms
        self.epoch: Epoch = genesis.first_epoch
        """The epoch whose end comes next."""
        self._committees = genesis.committees
        self._closing: dict[Epoch, Commitment] = {}

    def get_committee(self, epoch: Epoch) -> Committee:
        require(epoch in self._committees, "the committee of the epoch must be known")
        return self._committees[epoch]

    def start(self, epoch: Epoch, digest: Digest, change: EpochChange) -> None:
        """Continue from the end of an epoch that the user trusts (E10)."""
        commitment = change.commitment
        require((commitment.epoch, commitment.digest) == (epoch, digest), "the commitment must be the trusted one")
        require(commitment.genesis_hash == self.genesis.hash, "the commitment must belong to the genesis")
        require(commitment.is_closing, "the commitment must be that of a closing block")
        following = make_committee(self.genesis.hash, epoch + 1, change.next_validators)
        require(following.digest == commitment.next_validators_hash, "the commitment must name the next committee")
        self._advance(commitment, following)

    def apply(self, change: EpochChange) -> None:
        """Advance by one epoch (E8)."""
        following = change.verify(self.genesis.hash, self.genesis.l1, self.get_committee(self.epoch))
        self.accept(change.certificate)
        self._advance(change.commitment, following)

    def accept(self, certificate: CommitmentCertificate) -> None:
        """Verify a certificate with the committee of its epoch (E8, E9)."""
        epoch, parameters = certificate.epoch, self.genesis.parameters
        certificate.verify(self.genesis.hash, self.get_committee(epoch))
        start, end = self._closing.get(epoch - 1), self._closing.get(epoch)
        require(start is None or start.height < certificate.height, "the height must be above the epoch's start")
        require(end is None or certificate.height <= end.height, "the height must not be above the epoch's end")
        if end is not None and certificate.height == end.height:
            require(certificate.digest == end.digest, "the certificate must not contradict the epoch's end (E12)")
        if self.now_ms is None or self.genesis.founding_time_ms <= DEVELOPMENT_TIME_MS:
            return
        if end is not None:
            end_ms = end.time_ms
        elif start is not None:
            end_ms = start.time_ms + parameters.epoch_ms
        else:
            end_ms = self.genesis.time_ms + (epoch + 1 - self.genesis.first_epoch) * parameters.epoch_ms
        require(self.now_ms < end_ms + parameters.unbonding_ms * 2 // 3, "the trusting period must not have ended")

    def _advance(self, closing: Commitment, following: Committee) -> None:
        self._closing[closing.epoch] = closing
        self._committees[following.epoch] = following
        self.epoch = following.epoch
