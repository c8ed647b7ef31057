"""Replace V12, finalize goes to all: one peer alone hears it, so that perhaps one alone knows of finality. # B6"""

from __future__ import annotations

from dataclasses import replace

from sequencer.simulation.byzantine.behaviour import Behaviour
from sequencer.types.effects import Broadcast, Effect, Send
from sequencer.types.peer_messages import Hello
from sequencer.types.primitives import ValidatorIndex, View
from sequencer.types.vote import Certificate, Vote, VoteKind


class SelectiveFinalizer(Behaviour):
    """Tells one peer of each view what it finalizes, and nobody else, not even when asked."""

    name = "selective_finalizer"

    def start(self) -> None:
        """Nobody was chosen yet."""
        self._chosen: dict[View, ValidatorIndex] = {}

    def replace(self, effect: Effect) -> tuple[Effect, ...]:
        """Narrow every finalize vote and finalization to the chosen peer; the others do without."""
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
            self.hit()
        return (Send(chosen, message),)

    def _choose(self, message: Vote | Certificate) -> ValidatorIndex:
        return self._chosen.setdefault(message.view, self.rng.choice(self.peers))

    def _strip(self, hello: Hello, peer: ValidatorIndex) -> Hello:
        """Return the greeting without what this peer is not to know."""

        def may_know(message: Vote | Certificate) -> bool:
            return message.kind is not VoteKind.FINALIZE or self._choose(message) == peer

        certificates = tuple(certificate for certificate in hello.certificates if may_know(certificate))
        return replace(hello, certificates=certificates, votes=tuple(vote for vote in hello.votes if may_know(vote)))
