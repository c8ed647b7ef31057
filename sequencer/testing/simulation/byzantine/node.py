"""The simulated node that hosts Byzantine behaviours."""

import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from sequencer.protocol.host.effects import Effect
from sequencer.protocol.host.events import Event, ExecutorVotesReceived
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.host.stored_data import StoreRequest
from sequencer.protocol.items.attestation import ExecutorVote
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine import host
from sequencer.testing.byzantine.behaviour import Behaviour, filter_event, rewrite_effects
from sequencer.testing.byzantine.host import Adversary, FollowerRequest, FollowerResponse
from sequencer.testing.simulation.runtime.node import SharedServices, SimulatedNode

DIRECT_SEND_US = 1_000, 100_000


class ByzantineNode(SimulatedNode):
    """A node whose events and effects pass through behaviours. It can crash and restart like any other node."""

    def __init__(
        self,
        environment: SharedServices,
        config: ReplicaConfig,
        index: ValidatorIndex,
        wall_offset_ms: int,
        adversary: Adversary | None = None,
    ) -> None:
        """Create the node. Without an `adversary`, its behaviours share nothing with those of other nodes."""
        super().__init__(environment, replace(config, is_rollback_checked=False), index, wall_offset_ms)
        self.adversary = adversary or Adversary(frozenset())
        self.environment = environment
        self.behaviours: tuple[Behaviour, ...] = ()
        """The behaviours, in the order in which they are applied."""
        self.peers: dict[int, SimulatedNode] = {}
        """For an executor, all other nodes by their numbers."""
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

    def perform(self, effect: host.Effect) -> None:
        """Perform an effect without waiting for pending disk writes. Do nothing while the node is down."""
        if not self.is_running:
            return
        if isinstance(effect, FollowerResponse):
            super().send_to_follower(int(effect.follower), effect.message)
        else:
            super()._release((effect,))

    def serve(self, request: FollowerRequest) -> None:
        """Answer a follower's request, unless the node is down."""
        if self.is_running:
            super()._on_follower_request(int(request.follower), request.message)

    @property
    def vote_recipients(self) -> Sequence[int]:
        """The numbers of `peers`."""
        return list(self.peers)

    def send_votes(self, recipient: int, votes: tuple[ExecutorVote, ...]) -> None:
        """Send votes to one node, as if all the gossip with which it forwards them were lost."""
        if self.environment.network.is_connected(self.index, recipient):
            delay_us = self._rng.randint(*DIRECT_SEND_US)
            self.call_later(delay_us, self.peers[recipient].handle, ExecutorVotesReceived(votes))

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> None:
        """Schedule a callback in virtual time."""
        self.environment.scheduler.call_after(delay_us, callback, *args)

    def _accept(self, effects: tuple[Effect, ...]) -> None:
        super()._accept(self._rewrite(effects))

    def _rewrite(self, effects: tuple[host.Effect, ...]) -> tuple[Effect, ...]:
        """Pass effects through the behaviours. Send the resulting messages to followers, and return the rest."""
        remaining = []
        for effect in rewrite_effects(self.behaviours, effects):
            if isinstance(effect, FollowerResponse):
                self.perform(effect)
            else:
                remaining.append(effect)
        return tuple(remaining)

    def _on_follower_request(self, peer: int, request: StoreRequest) -> None:
        if filter_event(self.behaviours, FollowerRequest(str(peer), request)):
            super()._on_follower_request(peer, request)

    def send_to_follower(self, peer: int, message: PeerMessage) -> None:
        for effect in self._rewrite((FollowerResponse(str(peer), message),)):
            self.perform(effect)


class SimulatedBehaviour(Behaviour):
    """Base class of behaviours that need more than a `BehaviourHost` offers. They run only in the simulator."""

    node: ByzantineNode
    is_member_only = False
