"""The simulated node that hosts Byzantine behaviours."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from sequencer.protocol.host.effects import Effect, Send
from sequencer.protocol.host.events import Event
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.primitives import ValidatorId, ValidatorIndex
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine.behaviour import Behaviour, filter_event, rewrite_effects
from sequencer.testing.byzantine.host import Adversary
from sequencer.testing.simulation.runtime.node import SharedServices, SimulatedNode


class ByzantineNode(SimulatedNode):
    """A validator whose events and effects pass through behaviours. It can crash and restart like any other node."""

    def __init__(
        self,
        environment: SharedServices,
        config: ReplicaConfig,
        index: ValidatorIndex,
        wall_offset_ms: int,
        adversary: Adversary,
    ) -> None:
        super().__init__(environment, replace(config, is_rollback_checked=False), index, wall_offset_ms)
        self.adversary = adversary
        self.environment = environment
        self.behaviours: tuple[Behaviour, ...] = ()
        """The behaviours, in the order in which they are applied."""
        self._is_started = False

    def set_behaviours(self, behaviours: tuple[type[Behaviour], ...], seed: str) -> None:
        """Instantiate the behaviours, each with its own random stream."""
        self.behaviours = tuple(
            make(self, random.Random(f"{seed}/{self.index}/{position}")) for position, make in enumerate(behaviours)
        )

    def _start_replica(self, replica: Replica) -> tuple[Effect, ...]:
        for behaviour in self.behaviours:
            behaviour.enter_epoch(replica.committee)
        return super()._start_replica(replica)

    def boot(self) -> None:
        super().boot()
        if not self._is_started:
            self._is_started = True
            for behaviour in self.behaviours:
                behaviour.start()

    def handle(self, event: Event) -> None:
        if filter_event(self.behaviours, event):
            super().handle(event)

    def send(self, peer: ValidatorId, message: PeerMessage) -> None:
        """Send a message without waiting for pending disk writes. Do nothing while the node is down."""
        if self.is_running:
            self._on_send(Send(peer, message))

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> None:
        """Schedule a callback in virtual time."""
        self.environment.scheduler.call_after(delay_us, callback, *args)

    def _accept(self, effects: tuple[Effect, ...]) -> None:
        super()._accept(rewrite_effects(self.behaviours, effects))


class SimulatedBehaviour(Behaviour):
    """Base class of behaviours that need more than a `BehaviourHost` offers. They run only in the simulator."""

    node: ByzantineNode
    is_member_only = False
