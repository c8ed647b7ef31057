"""A validator that claims to know later epochs and forges proofs of epoch changes, which peers must reject (E6b)."""

from dataclasses import replace

from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.host.effects import PersistEpochChange, Send, StoreCommitmentCertificate
from sequencer.protocol.host.peer_messages import EpochChanges, Hello, SyncResponse
from sequencer.protocol.signing import SignatureKind, encode_signers
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import SECOND, Effect

INTERVAL_US = 3 * SECOND
MAX_EPOCH_LEAD = 3
"""The largest amount by which the newest known epoch is overstated."""


class EpochForger(Behaviour):
    """Corrupts the proofs that it serves, and sends forged ones unasked."""

    name = "epoch_forger"
    needs_epochs = True

    def on_epoch(self) -> None:
        self._certificate: CommitmentCertificate | None = None

    def start(self) -> None:
        self.repeat(INTERVAL_US, self._end_epoch_early)

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        match effect:
            case StoreCommitmentCertificate(certificate):
                self._certificate = certificate
            case PersistEpochChange(change):  # Some peers are still waiting for this proof.
                for peer in self.peers:
                    self.send(peer, EpochChanges((self._corrupt(change),)))
            case Send(peer, Hello() as hello):
                newest = hello.newest_epoch + self.rng.randint(1, MAX_EPOCH_LEAD)
                return (Send(peer, replace(hello, newest_epoch=newest)),)
            case Send(peer, EpochChanges(changes)) if changes:
                forged = self.rng.choice((changes[1:], (*changes[:-1], self._corrupt(changes[-1]))))
                return (Send(peer, self.track(EpochChanges(forged))),)
            case Send(peer, SyncResponse() as response) if response.epoch_change is not None:
                return (Send(peer, self.track(replace(response, epoch_change=self._corrupt(response.epoch_change)))),)
        return (effect,)

    def _end_epoch_early(self) -> None:
        """Present the certified commitment of an ordinary block as the end of the epoch."""
        replica = self.node.replica
        certificate = self._certificate
        if (
            replica is not None
            and certificate is not None
            and certificate.digest == replica.engine.state.commitment.digest
        ):
            change = EpochChange(replica.engine.state.commitment, certificate, self.committee.validators)
            self.send(self.rng.choice(self.peers), EpochChanges((change,)))

    def _corrupt(self, change: EpochChange) -> EpochChange:
        """Return a variant that makes this validator the only one, with or without a matching commitment."""
        seized = replace(change, next_validators=(self.committee.validators[self.index],))
        commitment = replace(change.commitment, next_validators_hash=seized.get_next_committee().digest)
        own = self.sign(SignatureKind.COMMITMENT, commitment.height, commitment.digest)
        renamed = replace(change.certificate, digest=commitment.digest)
        alone = replace(renamed, signer_bitmap=encode_signers((self.index,)), signatures=(own,))
        certificate = self.rng.choice((None, change.certificate, renamed, alone))
        if certificate is None:
            return seized
        return replace(seized, commitment=commitment, certificate=certificate)
