"""A validator that sends forged vote certificates and commitment certificates, which peers must reject (C2, E2)."""

from collections import deque
from dataclasses import replace

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.effects import Broadcast, StoreCommitmentCertificate
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import Hello
from sequencer.protocol.signing import SignatureKind, encode_signers
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import MILLISECOND, Effect, Event

INTERVAL_US = 700 * MILLISECOND
MAX_TEMPLATES = 32


class ForgingCertifier(Behaviour):
    """Alters valid certificates and sends them alone or attached to a nullify vote."""

    name = "forging_certifier"

    def on_epoch(self) -> None:
        self._templates: deque[Certificate] = deque(maxlen=MAX_TEMPLATES)

    def start(self) -> None:
        self.repeat(INTERVAL_US, self._forge)

    def on_event(self, event: Event) -> bool:
        """Collect received certificates as templates for forgeries, and let the replica receive the event."""
        if isinstance(event, MessageReceived):
            message = event.message
            if isinstance(message, Certificate):
                self._templates.append(message)
            elif isinstance(message, Proposal):
                self._templates.extend(message.justification)
            elif isinstance(message, Hello) and message.epoch == self.committee.epoch:
                self._templates.extend(message.certificates)
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        """Corrupt the signatures of commitment votes, and resend commitment certificates with a higher height."""
        if isinstance(effect, Broadcast) and isinstance(effect.message, CommitmentVote):
            vote = effect.message
            return (Broadcast(self.track(replace(vote, signature=self._flip_bit(vote.signature)))),)
        if isinstance(effect, StoreCommitmentCertificate):
            later = replace(effect.certificate, height=effect.certificate.height + self.rng.randint(1, 40))
            self.send(self.rng.choice(self.peers), later)
        return (effect,)

    def _forge(self) -> None:
        if not self._templates:
            return
        forged = self._corrupt(self.rng.choice(self._templates))
        peer = self.rng.choice(self.peers)
        if self.rng.random() < 0.5:
            self.send(peer, forged)
        else:
            nullify = self.make_vote(VoteKind.NULLIFY, forged.view + 1, ZERO_DIGEST, forged)
            self.send(peer, nullify)

    def _corrupt(self, valid: Certificate) -> Certificate:
        """Return a variant whose signatures do not match its contents."""
        later = replace(valid, view=valid.view + self.rng.randint(1, 40))
        variants = (
            later,
            replace(valid, epoch=valid.epoch + 1),
            replace(later, signer_bitmap=encode_signers(valid.signers[:1]), signatures=valid.signatures[:1]),
            replace(valid, kind=VoteKind.NULLIFY, digest=ZERO_DIGEST),
            replace(valid, kind=VoteKind.FINALIZE, digest=valid.digest),
            replace(later, signatures=(self._flip_bit(valid.signatures[0]), *valid.signatures[1:])),
            self._sign_for_all(later),
        )
        return self.rng.choice([variant for variant in variants if variant != valid])

    def _sign_for_all(self, certificate: Certificate) -> Certificate:
        """List every validator as a signer, using this validator's signature for all of them."""
        own = self.sign(SignatureKind(certificate.kind), certificate.view, certificate.digest)
        signers = tuple(range(self.committee.size))
        return replace(certificate, signer_bitmap=encode_signers(signers), signatures=(own,) * len(signers))

    def _flip_bit(self, signature: bytes) -> bytes:
        offset = self.rng.randrange(len(signature))
        return signature[:offset] + bytes((signature[offset] ^ 1,)) + signature[offset + 1 :]
