"""Run Byzantine behaviours in a real node by wrapping its replica.

The wrapper has the replica's interface of events, effects and one timer, so the node's driver runs it unchanged.
"""

import random
from collections.abc import Callable, Sequence
from functools import partial
from heapq import heappop, heappush
from itertools import count
from typing import Any

from sequencer.node.peers.follower_server import FollowerServer
from sequencer.node.runtime.driver import Driver
from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.events import Event, TimerFired
from sequencer.protocol.host.peer_messages import decode_open_message, encode_message
from sequencer.protocol.host.stored_data import StoreRequest
from sequencer.protocol.items.attestation import ExecutorVote
from sequencer.protocol.primitives import Instant, ValidatorId
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine import host
from sequencer.testing.byzantine.behaviour import Behaviour, filter_event, rewrite_effects
from sequencer.testing.byzantine.host import MILLISECOND, Adversary, FollowerRequest, FollowerResponse


class ByzantineCore:
    """A real node's `BehaviourHost`. It cannot see what arrives, so a tracked message counts when it is sent."""

    is_running = True
    vote_recipients = ()
    _now: Instant
    _followers: FollowerServer
    _driver: Driver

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
        signers = [keys.signer for keys in config.keys]
        if config.rollup_node is not None:
            signers += config.rollup_node.executor_keys
        own_key = signers[0].public_key.hex() if signers else ""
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
        self._own_effects: list[Effect] = []
        """The effects that the behaviours have asked for since the driver's last call."""
        self._is_started = False

    def intercept_followers(self, server: FollowerServer, driver: Driver) -> None:
        """Pass the traffic of followers through the behaviours. `driver` is the one that runs this object."""
        self._followers = server
        self._driver = driver
        server.may_serve = self._may_serve
        server.may_send = self._may_send

    def start(self, now: Instant) -> tuple[Effect, ...]:
        """Start the behaviours and the replica."""
        self._now = now
        for behaviour in self.behaviours:
            behaviour.enter_epoch(self.replica.committee)
            behaviour.start()
        self._is_started = True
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

    def perform(self, effect: host.Effect) -> None:
        if isinstance(effect, FollowerResponse):
            self._followers.send(effect.follower, encode_message(effect.message))
        else:
            self._own_effects.append(effect)

    def serve(self, request: FollowerRequest) -> None:
        self._followers.serve(request.follower, request.message)

    def send_votes(self, recipient: int, votes: tuple[ExecutorVote, ...]) -> None:
        raise ValueError("recipient: a devnet gossips votes to all nodes; perform a PublishExecutorVotes instead")

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> None:
        due_ms = self._now.mono_ms + delay_us // MILLISECOND
        call: Callable[[], None] = partial(callback, *args)
        heappush(self._calls, (due_ms, next(self._call_numbers), call))

    def _may_serve(self, follower: str, request: StoreRequest) -> bool:
        if not self._is_started:
            return True
        self._now = self._driver.clock.read()
        is_passed = filter_event(self.behaviours, FollowerRequest(follower, request))
        self._driver.event_queue.wake()  # A behaviour may have set an earlier timer.
        return is_passed

    def _may_send(self, follower: str, payload: bytes) -> bool:
        if not self._is_started:
            return True
        self._now = self._driver.clock.read()
        response = FollowerResponse(follower, decode_open_message(payload))
        effects = rewrite_effects(self.behaviours, (response,))
        is_unchanged = effects == (response,)
        if not is_unchanged:
            for effect in effects:
                self.call_later(0, self.perform, effect)
        self._driver.event_queue.wake()
        return is_unchanged

    def _finish(self, effects: tuple[Effect, ...]) -> tuple[Effect, ...]:
        """Rewrite the replica's effects, add the behaviours' own messages, and count the tracked ones."""
        for rewritten in rewrite_effects(self.behaviours, effects):
            self.perform(rewritten)
        effects = tuple(self._own_effects)
        self._own_effects = []
        for effect in effects:
            if isinstance(effect, Send | Broadcast):
                peers = {effect.peer} if isinstance(effect, Send) else set(self.behaviours[0].peers)
                for _ in peers - self.adversary.members:
                    self.adversary.record_delivery(effect.message)
        return effects
