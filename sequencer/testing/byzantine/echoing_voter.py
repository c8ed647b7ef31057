"""A validator that votes for whatever each correct peer votes for (X1-X3).

If an equivocating leader has sent different blocks to its peers, each of them receives notarize and finalize votes for
its own block. This forks the chain when a third or more of the voting power is Byzantine. Unlike `conflicting_voter`,
this behaviour shares no state with the leader, so it can collude with a leader in another process.
"""

from __future__ import annotations

from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.protocol.primitives import ValidatorId, View
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import BoundedDict


class EchoingVoter(Behaviour):
    """Answers the votes of correct peers, and broadcasts the replica's votes and certificates only to accomplices."""

    name = "echoing_voter"

    def on_epoch(self) -> None:
        self._answered: dict[tuple[ValidatorId, VoteKind, View], None] = BoundedDict()
        """Answering once prevents an endless exchange with an echoing voter that is not known as an accomplice."""

    def on_event(self, event: Event) -> bool:
        if isinstance(event, MessageReceived) and isinstance(event.message, Vote) and self.is_correct(event.peer):
            vote = event.message
            for kind in (VoteKind.NOTARIZE, VoteKind.FINALIZE) if vote.kind is VoteKind.NOTARIZE else (vote.kind,):
                if (event.peer, kind, vote.view) not in self._answered:
                    self._answered[event.peer, kind, vote.view] = None
                    self.send(event.peer, self.make_vote(kind, vote.view, vote.digest))
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Broadcast) or not isinstance(effect.message, Vote | Certificate):
            return (effect,)
        if isinstance(effect.message, Vote) and effect.message.is_resend:
            return (effect,)  # A stalled view still needs the retransmissions.
        return tuple(Send(peer, effect.message) for peer in self.peers if not self.is_correct(peer))
