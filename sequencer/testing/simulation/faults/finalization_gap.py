"""Make a validator sync backwards from a distant finalization (R2d).

A real network needs more than 512 blocks without a finalization for that, which is more than a run has. These seeds
therefore lower the limits of a sync response.
"""

import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from sequencer.node.store import interface
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.effects import Effect
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.protocol.host.peer_messages import PeerMessage, SyncResponse
from sequencer.replica.sync import backward_sync, block_sync, block_verifier, servers
from sequencer.testing.simulation.checkers import amplification
from sequencer.testing.simulation.runtime.network import LOST, SimulatedNetwork
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler

_LIMITS = (
    ("MAX_SYNC_BLOCKS", 2, (block_sync, block_verifier, servers, amplification)),
    ("MAX_SYNC_HEADERS", 2, (backward_sync, servers, interface)),
)
GAP_US = 12 * SECOND
CATCH_UP_US = 8 * SECOND
"""The isolation outlasts the gap by this time, in which the other validators finalize a block."""


@contextmanager
def lower_sync_limits() -> Iterator[None]:
    """Lower the limits of block sync to `_LIMITS` for all nodes of this process, within this context."""
    with ExitStack() as stack:
        for name, value, modules in _LIMITS:
            for module in modules:
                stack.enter_context(patch.object(module, name, value))
        yield


class FinalizationGap(Observer):
    """Drops all finalize votes for a while, during which one validator is isolated."""

    def __init__(self, scheduler: Scheduler, rng: random.Random, network: SimulatedNetwork, victim: int) -> None:
        self._scheduler = scheduler
        self._network = network
        self.start_us = rng.randint(SECOND, 5 * SECOND)
        self.victim = victim
        self.synced: set[int] = set()
        """The nodes that have synced backwards."""
        network.intercept = self._intercept
        scheduler.call_at(self.start_us, self._isolate, victim)

    def _intercept(self, source: int, target: int, message: PeerMessage) -> int | None:
        is_finalize = isinstance(message, Vote) and message.kind is VoteKind.FINALIZE
        if is_finalize and 0 <= self._scheduler.now_us - self.start_us < GAP_US:
            return LOST
        return None

    def _isolate(self, victim: int) -> None:
        pairs = [(min(victim, peer), max(victim, peer)) for peer in range(self._network.validators) if peer != victim]
        partition = self._network.partition(pairs, lambda *_: None)
        self._scheduler.call_after(GAP_US + CATCH_UP_US, self._network.heal, partition)

    def on_handled(self, node: SimulatedNode, event: Event | None, effects: tuple[Effect, ...]) -> None:
        is_response = isinstance(event, MessageReceived) and isinstance(event.message, SyncResponse)
        if (
            is_response
            and node.replica is not None
            and node.replica.get_bounds(node.get_instant())["backward_sync_digests"][0]
        ):
            self.synced.add(node.index)
