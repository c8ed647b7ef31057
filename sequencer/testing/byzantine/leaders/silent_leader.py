"""A leader that withholds its proposal and its votes, so that peers must time out and nullify the view (T2)."""

from __future__ import annotations

from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.protocol.primitives import ValidatorId, View
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_proposal
from sequencer.testing.byzantine.host import BoundedDict

SILENT_SHARE = 0.7
"""The probability of withholding a proposal."""
SINGLE_RECIPIENT_SHARE = 0.3
"""The probability that one peer still receives a withheld proposal and the leader's votes."""


class SilentLeader(Behaviour):
    """Sends its messages for a view to one peer or to none."""

    name = "silent_leader"

    def on_epoch(self) -> None:
        self._recipients: dict[View, ValidatorId | None] = BoundedDict()
        """For each view with a withheld proposal, the only peer that receives messages, if any."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        proposal = get_own_proposal(effect)
        if proposal is not None and self.rng.random() < SILENT_SHARE:
            has_recipient = self.rng.random() < SINGLE_RECIPIENT_SHARE
            self._recipients[proposal.header.view] = self.rng.choice(self.peers) if has_recipient else None
            return self._restrict(proposal.header.view, effect)
        if isinstance(effect, Broadcast) and isinstance(effect.message, Vote):
            return self._restrict(effect.message.view, effect)
        return (effect,)

    def on_event(self, event: Event) -> bool:
        """Count the behaviour as fired when a correct validator votes to nullify such a view."""
        if isinstance(event, MessageReceived) and isinstance(event.message, Vote):
            vote = event.message
            if vote.kind is VoteKind.NULLIFY and vote.view in self._recipients and self.is_correct(event.peer):
                self.record_fired()
        return True

    def _restrict(self, view: View, effect: Effect) -> tuple[Effect, ...]:
        if view not in self._recipients or not isinstance(effect, Broadcast):
            return (effect,)
        recipient = self._recipients[view]
        return () if recipient is None else (Send(recipient, effect.message),)
