"""A validator that helps at most one peer to end an epoch (E4-E6).

That peer may be the only one that can finalize the closing block or assemble the proof of the epoch's end. It then
stops voting or moves on, and the others must still follow.
"""

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.commitment import CommitmentCertificate, CommitmentVote
from sequencer.protocol.chain.l1 import L1Vote
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import EpochChanges, PeerMessage
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import Effect, Event


class ClosingWithholder(Behaviour):
    """Restricts its finalize votes, commitment votes and proofs once a closing block has been proposed."""

    name = "closing_withholder"
    needs_epochs = True

    def on_epoch(self) -> None:
        self._is_closing = False
        self._chosen = self.rng.choice((None, *self.peers))

    def on_event(self, event: Event) -> bool:
        if isinstance(event, MessageReceived):
            self._inspect(event.message)
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Broadcast | Send):
            return (effect,)
        self._inspect(effect.message)
        if not self._is_withheld(effect.message) or (isinstance(effect, Send) and effect.peer == self._chosen):
            return (effect,)
        self.record_fired()
        if self._chosen is None or isinstance(effect, Send):
            return ()
        return (Send(self._chosen, effect.message),)

    def _inspect(self, message: PeerMessage) -> None:
        self._is_closing |= isinstance(message, Proposal) and message.header.is_closing

    def _is_withheld(self, message: PeerMessage) -> bool:
        if isinstance(message, Vote | Certificate):
            return self._is_closing and message.kind is VoteKind.FINALIZE
        is_signature = isinstance(message, CommitmentVote | CommitmentCertificate | L1Vote)
        return isinstance(message, EpochChanges) or (self._is_closing and is_signature)
