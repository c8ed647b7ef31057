"""The simulated nodes of executors. Each runs the product's replica, which follows the validators by block sync."""

import math
import random
from collections.abc import Sequence
from typing import ClassVar, TypeGuard

from sequencer.protocol.chain.rollup_state import StateOffer
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.effects import (
    CallExecutionClient,
    Effect,
    FetchRollupState,
)
from sequencer.protocol.host.events import ExecutionClientResponded, RollupStateFetched
from sequencer.protocol.host.execution_api import ExecutionCallError
from sequencer.protocol.primitives import Height
from sequencer.protocol.state.state_tree import StateTree, encode_node
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.sync.tree_download import MissingNodes
from sequencer.testing.byzantine.executors import ExecutorBehaviour
from sequencer.testing.simulation.byzantine.node import ByzantineNode
from sequencer.testing.simulation.executors.execution_client import SimulatedExecutionClient
from sequencer.testing.simulation.executors.geth import SimulatedGeth
from sequencer.testing.simulation.executors.ledger import SimulatedLedger
from sequencer.testing.simulation.runtime.node import SharedServices, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import HEAL_US

DOWNLOAD_US = 200_000
CLIENT_CALL_US = 1_000, 40_000


class Executor(SimulatedNode):
    """An honest executor."""

    forges = False
    """Whether the executor signs false attestations."""
    client_error_share: ClassVar[float] = 0.03
    """The share of an execution client's responses that are lost while faults last."""

    def __init__(self, environment: SharedServices, config: ReplicaConfig, index: int, wall_offset_ms: int) -> None:
        super().__init__(environment, config, index, wall_offset_ms)
        assert config.rollup_node is not None
        self.identity = config.rollup_node
        self.others: Sequence[Executor] = ()
        """The other executors of its rollup."""
        self.downloads = 0
        """How often it has downloaded its rollup's state from other executors."""
        self.has_state_from_forgers = False
        """Whether it has downloaded its rollup's state while a threshold of the executors were dishonest.

        Those can make it accept any state (A49c), so the checkers no longer judge its state or compare its verdicts.
        """
        self.has_missed_blocks = False
        """Whether it has asked other executors for the state, because the validators had pruned its next block."""
        self._actions[FetchRollupState] = self._on_fetch_rollup_state
        self._actions[CallExecutionClient] = self._on_call_client
        self.client = self._make_client(environment.seed)

    def _make_client(self, seed: str) -> SimulatedExecutionClient | None:
        genesis = self.config.genesis
        kind = genesis.item_rules.kinds.get(self.identity.rollup)
        if kind is None or not kind.has_client:
            return None
        if kind.is_geth:
            return SimulatedGeth(genesis.get_rollup(self.identity.rollup))
        ends_early = random.Random(f"{seed}/ledger {self.index}").random() < 0.5
        return SimulatedLedger(self.identity.rollup, ends_early=ends_early)

    def _on_call_client(self, effect: CallExecutionClient) -> None:
        assert self.client is not None
        peers = (other.client for other in self.others if other.client and other.is_running)
        assert self.replica is not None
        try:
            result = self.client.perform(effect.call, self.replica.engine.state.amended_genesis.item_rules, peers)
        except LocalError as error:
            result = ExecutionCallError(str(error))
        if self._scheduler.now_us < HEAL_US and self._rng.random() < self.client_error_share:
            result = ExecutionCallError("the call timed out")
        if isinstance(result, ExecutionCallError):
            delay_us = DOWNLOAD_US
        else:
            delay_us = self._rng.randint(*CLIENT_CALL_US)
        event = ExecutionClientResponded(effect.call, result)
        self._scheduler.call_after(delay_us, self._handle_if_current, self._incarnation, event)

    def offer_state(self, height: Height) -> tuple[StateOffer, StateTree] | None:
        """Return the rollup's state from the newest snapshot up to a height, or else from the oldest (A49).

        Return None if the node is down, or if it has no such snapshot with the state.
        """
        if not self.is_running or not (heights := self.store.opened.snapshot_heights):
            return None
        rollup = self.identity.rollup
        stored = self.store.opened.load_external_state(max(height, heights[0]), rollup)
        if stored is None or (state := stored[1].state) is None:
            return None
        return self._sign_offer(stored[0], state), state

    def _sign_offer(self, height: Height, state: StateTree) -> StateOffer:
        genesis = self.config.genesis if self.replica is None else self.replica.engine.state.amended_genesis
        signer = self.identity.get_offer_signer(genesis)
        return StateOffer.sign(genesis.hash, self.identity.rollup, height, state.root, signer)

    def _on_fetch_rollup_state(self, effect: FetchRollupState) -> None:
        self.has_missed_blocks = True
        states = dict(filter(None, (other.offer_state(effect.requirement.height) for other in self.others)))
        result: StateTree | str = "no executor offers the state"
        for offer in effect.requirement.select(states, self.config.verifier)[:1]:
            result = self._download(states[offer])
            self.downloads += 1
            forgers = sum(other.forges for other in self.others)
            if forgers >= effect.requirement.executors.threshold:
                self.has_state_from_forgers = True
        self._scheduler.call_after(DOWNLOAD_US, self._on_downloaded, self._incarnation, result)

    def _download(self, state: StateTree) -> StateTree:
        missing = MissingNodes(self.store.opened.states, (self.identity.rollup, state.root))
        while missing:
            missing.search()
            nodes = missing.take()
            preimages = [encode_node(state.get_node(path)) for path, _ in nodes]
            self.store.opened.states.store_nodes(missing.receive(nodes, preimages))
        return self.store.opened.states.open(self.identity.rollup, state.root)

    def _on_downloaded(self, incarnation: int, result: StateTree | str) -> None:
        if incarnation == self._incarnation:
            self.handle(RollupStateFetched(result))


class FaultyExecutor(Executor, ByzantineNode):
    """An executor that runs behaviours for a whole run. They see an effect once the writes before it are complete."""

    death_us: float = math.inf
    """The time after which it no longer starts."""
    _offers_false_state = False

    def misbehave(self, behaviours: Sequence[type[ExecutorBehaviour]]) -> None:
        """Instantiate the behaviours, which share the node's random stream."""
        self.behaviours = tuple(make(self, self._rng) for make in behaviours)
        self.forges = any(behaviour.forges for behaviour in behaviours)
        self._offers_false_state = any(behaviour.offers_false_state for behaviour in behaviours)

    def boot(self) -> None:
        if self._scheduler.now_us <= self.death_us:
            super().boot()

    def offer_state(self, height: Height) -> tuple[StateOffer, StateTree] | None:
        if not self._offers_false_state:
            return super().offer_state(height)
        empty = StateTree()
        return self._sign_offer(height, empty), empty

    def _accept(self, effects: tuple[Effect, ...]) -> None:
        self._perform(effects)

    def _release(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            if self.is_running:
                super()._release(self._rewrite((effect,)))


def make_executor(
    environment: SharedServices,
    config: ReplicaConfig,
    index: int,
    wall_offset_ms: int,
    behaviours: Sequence[type[ExecutorBehaviour]],
) -> Executor:
    """Return an executor that runs `behaviours`, or an honest one if there are none."""
    if not behaviours:
        return Executor(environment, config, index, wall_offset_ms)
    node = FaultyExecutor(environment, config, index, wall_offset_ms)
    node.misbehave(behaviours)
    return node


def connect_faulty_executors(nodes: Sequence[SimulatedNode]) -> None:
    """Let each faulty executor among `nodes` send votes to each of the others."""
    for node in nodes:
        if isinstance(node, FaultyExecutor):
            node.peers = {peer.index: peer for peer in nodes if peer is not node}


def is_honest_executor(node: SimulatedNode) -> TypeGuard[Executor]:
    """Return whether a node is an executor without a behaviour. The faulty ones are instances of subclasses."""
    return type(node) is Executor
