"""A validator that replays old messages, including those of other validators and of earlier epochs (G4, E6).

Some replayed votes and handshakes are changed to another epoch or genesis hash, which tests domain separation (G2).
"""

from __future__ import annotations

import random
from collections import deque
from dataclasses import replace

from sequencer.protocol.chain.vote import Vote
from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import Hello, PeerMessage
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import MILLISECOND, BehaviourHost, Effect, Event

MAX_RECORDED_MESSAGES = 400
INTERVAL_US = 400 * MILLISECOND


class StaleReplayer(Behaviour):
    """Records recent messages and periodically sends one to a random peer."""

    name = "stale_replayer"

    def __init__(self, node: BehaviourHost, rng: random.Random) -> None:
        super().__init__(node, rng)
        self._recorded: deque[PeerMessage] = deque(maxlen=MAX_RECORDED_MESSAGES)
        self._earlier: tuple[PeerMessage, ...] = ()
        """The last messages of the previous epoch."""

    def on_epoch(self) -> None:
        self._earlier = tuple(self._recorded)

    def start(self) -> None:
        self.repeat(INTERVAL_US, self._replay)

    def on_event(self, event: Event) -> bool:
        if isinstance(event, MessageReceived):
            self._recorded.append(event.message)
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, Broadcast | Send):
            self._recorded.append(effect.message)
        return (effect,)

    def _replay(self) -> None:
        messages = self._earlier if self._earlier and self.rng.random() < 0.5 else self._recorded
        if messages:
            message = messages[self.rng.randrange(len(messages))]
            self.send(self.rng.choice(self.peers), self._make_variant(message))

    def _make_variant(self, message: PeerMessage) -> PeerMessage:
        """Return a copy of the message, sometimes for another epoch or chain."""
        choice = self.rng.random()
        if choice < 0.7 or not isinstance(message, Vote | Hello):
            return replace(message)
        if isinstance(message, Hello):
            return replace(message, genesis_hash=self.draw_digest())
        if choice < 0.85:
            return replace(message, epoch=message.epoch + 1)
        kind = SignatureKind(message.kind)
        signed = compute_signing_bytes(self.draw_digest(), message.epoch, kind, message.view, message.digest)
        assert self.signer is not None
        return replace(message, signature=self.signer.sign(signed))
