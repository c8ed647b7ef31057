"""Run Byzantine behaviours in a real node by wrapping its replica.

The wrapper has the replica's interface of events, effects and one timer, so the node's driver runs it unchanged.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from functools import partial
from heapq import heappop, heappush
from itertools import count
from typing import Any

from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.events import Event, TimerFired
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.primitives import Instant, ValidatorId
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine.behaviour import Behaviour, filter_event, rewrite_effects
from sequencer.testing.byzantine.host import MILLISECOND, Adversary


class ByzantineCore:
    """A real validator's `BehaviourHost`. It cannot see what arrives, so a tracked message counts when it is sent."""

    is_running = True
    _now: Instant

    def __init__(
        self,
        replica: Replica,
        behaviours: Sequence[type[Behaviour]],
        accomplices: frozenset[ValidatorId],
        on_action: Callable[[str], None] | None = None,
    ) -> None:
        """Apply `behaviours` in order. They treat all validators other than `accomplices` as correct.

        `on_action` receives the name of each behaviour when it first acts.
        """
        config = replica.config
        own_key = config.keys[0].signer.public_key.hex() if config.keys else ""
        self.replica = replica
        self.config = config
        self.adversary = Adversary(accomplices, on_action)
        self.behaviours = tuple(
            make(self, random.Random(f"{config.genesis.hash.hex()}/{own_key}/{position}"))
            for position, make in enumerate(behaviours)
        )
        self._calls: list[tuple[int, int, Callable[[], None]]] = []
        """A heap of callbacks, ordered by monotonic time in milliseconds and then by creation."""
        self._call_numbers = count()
        self._sends: list[Send] = []

    def start(self, now: Instant) -> tuple[Effect, ...]:
        """Start the behaviours and the replica."""
        self._now = now
        for behaviour in self.behaviours:
            behaviour.enter_epoch(self.replica.committee)
            behaviour.start()
        return self._finish(self.replica.start(now))

    def handle(self, event: Event, now: Instant) -> tuple[Effect, ...]:
        """Run the callbacks that are due, and pass the event through the behaviours to the replica."""
        self._now = now
        while self._calls and self._calls[0][0] <= now.mono_ms:
            heappop(self._calls)[2]()
        if isinstance(event, TimerFired) and ((timer := self.replica.get_timer()) is None or timer > now.mono_ms):
            return self._finish(())
        return self._finish(self.replica.handle(event, now) if filter_event(self.behaviours, event) else ())

    def get_timer(self) -> int | None:
        """Return the monotonic time in milliseconds of the replica's timer or the next callback, if any."""
        timers = (self.replica.get_timer(), self._calls[0][0] if self._calls else None)
        return min((timer for timer in timers if timer is not None), default=None)

    def get_instant(self) -> Instant:
        return self._now

    def send(self, peer: ValidatorId, message: PeerMessage) -> None:
        self._sends.append(Send(peer, message))

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> None:
        due_ms = self._now.mono_ms + delay_us // MILLISECOND
        call: Callable[[], None] = partial(callback, *args)
        heappush(self._calls, (due_ms, next(self._call_numbers), call))

    def _finish(self, effects: tuple[Effect, ...]) -> tuple[Effect, ...]:
        """Rewrite the replica's effects, add the behaviours' own messages, and count the tracked ones."""
        effects = rewrite_effects(self.behaviours, effects)
        effects = (*self._sends, *effects)
        self._sends = []
        for effect in effects:
            if isinstance(effect, Send | Broadcast):
                peers = {effect.peer} if isinstance(effect, Send) else set(self.behaviours[0].peers)
                for _ in peers - self.adversary.members:
                    self.adversary.record_delivery(effect.message)
        return effects
