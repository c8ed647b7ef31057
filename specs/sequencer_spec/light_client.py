"""A light client, which follows committee changes during the trusting period (light-client.md)."""

from collections.abc import Sequence

from sequencer_spec.encoding import require
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate
from sequencer_spec.types.committee import Committee, make_committee
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Digest, Epoch

DEVELOPMENT_TIME_MS = 1_767_225_600_000
"""A genesis time up to this one, 2026-01-01 00:00 UTC, makes the trusting period infinite (E9)."""


def has_trusting_period(genesis: Genesis) -> bool:
    """Return whether trust expires, which it does with open staking unless the keys derive from a seed (E9)."""
    return genesis.allowed_validators is None and genesis.founding_time_ms > DEVELOPMENT_TIME_MS


def _get_halt(successor: Genesis) -> Commitment:
    """Return the closing commitment that a planned upgrade continues (U6)."""
    predecessor = successor.predecessor
    require(predecessor is not None and not predecessor.is_recovery, "the successor must be an upgrade")
    assert predecessor is not None
    return predecessor.commitment


class LightClient:
    """Follows the committees from a genesis, and verifies certificates with them (E8).

    Its methods raise `InvalidError`. If `now_ms` is None, the trusting period does not apply.
    """

    def __init__(self, genesis: Genesis, now_ms: int | None = None) -> None:
        """Start with the two committees that the genesis defines (E8)."""
        self.genesis = genesis
        self._history = [genesis]
        self.now_ms = now_ms
        self.epoch: Epoch = genesis.first_epoch
        """The epoch whose end comes next."""
        self._committees = genesis.committees
        self._closing: dict[Epoch, Commitment] = {}

    def get_committee(self, epoch: Epoch) -> Committee:
        """Return the committee of an epoch, which the client must have learned by following epoch changes (E8)."""
        require(epoch in self._committees, "the committee of the epoch must be known")
        return self._committees[epoch]

    def get_genesis(self, epoch: Epoch) -> Genesis:
        """Return the genesis under which an epoch's committee signs (U6)."""
        for genesis in reversed(self._history):
            if genesis.first_epoch <= epoch:
                return genesis
        return self.genesis

    def start(self, epoch: Epoch, digest: Digest, change: EpochChange, successors: Sequence[Genesis] = ()) -> None:
        """Continue from the end of an epoch that the user trusts (E10), after the upgrades that lead to it (U6)."""
        for successor in successors:
            require(_get_halt(successor).genesis_hash == self.genesis.hash, "each genesis must name the one before")
            self._adopt(successor)

        commitment = change.commitment
        require((commitment.epoch, commitment.digest) == (epoch, digest), "the commitment must be the trusted one")
        require(commitment.genesis_hash == self.genesis.hash, "the commitment must belong to the genesis")
        require(commitment.is_closing, "the commitment must be that of a closing block")

        following = make_committee(self.genesis.hash, epoch + 1, change.next_validators)
        require(following.digest == commitment.next_validators_hash, "the commitment must name the next committee")
        self._advance(commitment, following)

    def apply(self, change: EpochChange) -> None:
        """Verify the next epoch change with the current committee, and follow the committee that it names (E8)."""
        following = change.verify(self.genesis.hash, self.genesis.l1, self.get_committee(self.epoch))
        self.accept(change.certificate)
        self._advance(change.commitment, following)

    def follow(self, successor: Genesis, certificate: CommitmentCertificate) -> None:
        """Continue under the genesis of a planned upgrade, once the elected committee has signed under it (U6)."""
        halt = _get_halt(successor)
        is_verified = halt == self._closing.get(halt.epoch) and halt.genesis_hash == self.genesis.hash
        require(is_verified, "the successor must continue a verified closing commitment of the current genesis")
        require(successor.first_epoch == self.epoch, "no later epoch change must be known")

        certificate.verify(successor.hash, self.get_committee(successor.first_epoch))
        self._require_trusted(successor.first_epoch)
        self._adopt(successor)

    def _adopt(self, successor: Genesis) -> None:
        """Make the genesis of a planned upgrade the current one, and learn its first two committees (U6)."""
        self.genesis = successor
        self._history.append(successor)
        self._committees = self._committees | successor.committees

    def accept(self, certificate: CommitmentCertificate) -> None:
        """Verify a certificate with the committee of its epoch (E8, E9)."""
        epoch = certificate.epoch
        certificate.verify(self.get_genesis(epoch).hash, self.get_committee(epoch))

        start = self._closing.get(epoch - 1)
        end = self._closing.get(epoch)
        require(start is None or start.height < certificate.height, "the height must be above the epoch's start")
        require(end is None or certificate.height <= end.height, "the height must not be above the epoch's end")
        if end is not None and certificate.height == end.height:
            require(certificate.digest == end.digest, "the certificate must not contradict the epoch's end (E12)")
        self._require_trusted(epoch)

    def _require_trusted(self, epoch: Epoch) -> None:
        """Check that the trusting period of an epoch's committee has not ended (E9)."""
        genesis = self.get_genesis(epoch)
        parameters = genesis.parameters
        start = self._closing.get(epoch - 1)
        end = self._closing.get(epoch)
        if self.now_ms is None or not has_trusting_period(genesis):
            return

        if end is not None:
            end_ms = end.time_ms
        elif start is not None:
            end_ms = start.time_ms + parameters.epoch_ms
        else:
            end_ms = genesis.time_ms + (epoch + 1 - genesis.first_epoch) * parameters.epoch_ms
        require(self.now_ms < end_ms + parameters.trusting_period_ms, "the trusting period must not have ended")

    def _advance(self, closing: Commitment, following: Committee) -> None:
        """Record the end of an epoch and the committee that follows it (E8)."""
        self._closing[closing.epoch] = closing
        self._committees[following.epoch] = following
        self.epoch = following.epoch
