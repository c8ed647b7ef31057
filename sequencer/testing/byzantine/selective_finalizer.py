"""A validator that sends its finalize votes and finalization certificates to only one peer per view (V12).

That peer may be the only one to learn that a block is final, and the others must still catch up (C4, F4).
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.peer_messages import Hello
from sequencer.protocol.primitives import ValidatorId, View
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import BoundedDict


class SelectiveFinalizer(Behaviour):
    """Hides finality from all other peers in broadcasts, direct messages and handshakes."""

    name = "selective_finalizer"

    def on_epoch(self) -> None:
        self._chosen: dict[View, ValidatorId] = BoundedDict()

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, Send) and isinstance(effect.message, Hello):
            return (Send(effect.peer, self._strip(effect.message, effect.peer)),)
        if not isinstance(effect, Broadcast | Send) or not isinstance(effect.message, Vote | Certificate):
            return (effect,)
        message = effect.message
        if message.kind is not VoteKind.FINALIZE:
            return (effect,)
        chosen = self._choose(message)
        if isinstance(effect, Send):
            return (effect,) if effect.peer == chosen else ()
        if any(self.is_correct(peer) for peer in self.peers if peer != chosen):
            self.record_fired()
        return (Send(chosen, message),)

    def _choose(self, message: Vote | Certificate) -> ValidatorId:
        return self._chosen.setdefault(message.view, self.rng.choice(self.peers))

    def _strip(self, hello: Hello, peer: ValidatorId) -> Hello:
        """Remove the finalize votes and certificates that are hidden from this peer."""

        def is_visible(message: Vote | Certificate) -> bool:
            return message.kind is not VoteKind.FINALIZE or self._choose(message) == peer

        certificates = tuple(certificate for certificate in hello.certificates if is_visible(certificate))
        return replace(hello, certificates=certificates, votes=tuple(vote for vote in hello.votes if is_visible(vote)))
