"""Assemble the executors of one simulated run and the checkers that observe them."""

import random
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from sequencer.protocol.primitives import RollupId
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.executors.identity import RollupNodeIdentity
from sequencer.testing.byzantine.executors import ExecutorBehaviour
from sequencer.testing.simulation.allocation import EXTERNAL_ROLLUP, REKEYED_ROLLUP
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.progress import NodeHealthChecker
from sequencer.testing.simulation.client import SimulatedClient
from sequencer.testing.simulation.executors.atomicity import ExecutorChecker
from sequencer.testing.simulation.executors.attestations import AttestationChecker
from sequencer.testing.simulation.executors.behaviours import EXECUTOR_SCENARIOS
from sequencer.testing.simulation.executors.node import (
    Executor,
    FaultyExecutor,
    connect_faulty_executors,
    make_executor,
)
from sequencer.testing.simulation.executors.recovery import RecoveryChecker
from sequencer.testing.simulation.executors.versions import VersionChecker
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import SharedServices, SimulatedNode
from sequencer.testing.simulation.runtime.observers import Observers
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.trace import ActionRecorder
from sequencer.testing.simulation.users import Users
from sequencer.testing.simulation.vms import VMS

WALL_OFFSETS_MS = (0, 0, 30_000, -30_000, 3_600_000, -3_600_000)
"""The errors of executors' wall clocks. They are never corrected, because nothing may depend on them (A13e)."""


def draw_executor_behaviour(seed: str) -> str:
    """Return the seed's key in `EXECUTOR_SCENARIOS`."""
    return random.Random(f"{seed}/executor behaviour").choice(list(EXECUTOR_SCENARIOS))


class ExecutorCluster:
    """One node for each executor in the genesis and each one that joins later, numbered after the validators."""

    def __init__(
        self,
        environment: SharedServices,
        scheme: SimulatedScheme,
        history: RunHistory,
        validators: Sequence[SimulatedNode],
        reference: ReferenceInterpreter,
        users: Users,
        client: SimulatedClient,
        recorder: ActionRecorder,
        newcomers: Sequence[RollupNodeIdentity] = (),
        watchers: Sequence[RollupNodeIdentity] = (),
        seat_kinds: Mapping[RollupId, tuple[type[ExecutorBehaviour], ...]] | None = None,
        requested: Sequence[type[ExecutorBehaviour]] = (),
    ) -> None:
        """Create the simulated executors.

        `watchers` have no seats and come last. `seat_kinds` is for the first seats of secured and client rollups.
        If any behaviours are `requested`, the first executor of `EXTERNAL_ROLLUP` runs them, and the seed draws none.
        """
        self._requested = requested
        self._behaviour = "honest_executors" if requested else draw_executor_behaviour(environment.seed)
        self._faulty_rollup = REKEYED_ROLLUP if self._behaviour == "misleading_rollup" else EXTERNAL_ROLLUP
        self._seat_kinds = seat_kinds or {}
        self.nodes: list[Executor] = []
        observers = Observers()
        self._add_nodes(replace(environment, observer=observers), scheme, history, (*newcomers, *watchers))
        seated = [node for node in self.nodes if node.identity not in watchers]
        connect_faulty_executors((*validators, *self.nodes))
        for node in self.nodes:
            node.others = [
                executor
                for executor in seated
                if executor is not node and executor.identity.rollup == node.identity.rollup
            ]
        self.checker = ExecutorChecker(history, reference, users, self.nodes)
        self.recovery = RecoveryChecker(history, reference, client, users.workload, self.nodes, self.checker.counts)
        checkers = (self.checker, VersionChecker(history, self.checker.counts), AttestationChecker(history, validators))
        for observer in (recorder, NodeHealthChecker(history), *checkers):
            observers.add(observer)

    def _add_nodes(
        self,
        environment: SharedServices,
        scheme: SimulatedScheme,
        history: RunHistory,
        newcomers: Sequence[RollupNodeIdentity],
    ) -> None:
        genesis = history.genesis
        rng = random.Random(f"{environment.seed}/executors")
        follower = ReplicaConfig(genesis, (), scheme.make_verifier(), cached_check=environment.check_item, vms=VMS)
        for rollup in genesis.rollups:
            faulty = EXECUTOR_SCENARIOS[self._behaviour] if rollup.id == self._faulty_rollup else ()
            faulty = self._seat_kinds.get(rollup.id, faulty)
            for position, member in enumerate(rollup.executors):
                behaviours: Sequence[type[ExecutorBehaviour]] = faulty[position : position + 1]
                if self._requested and (rollup.id, position) == (EXTERNAL_ROLLUP, 0):
                    behaviours = self._requested
                identity = RollupNodeIdentity.from_executor_key(
                    rollup.id, scheme.make_signer(member.name), is_watching=not behaviours
                )
                config = replace(follower, rollup_node=identity)
                index = environment.network.validators + len(self.nodes)
                self.nodes.append(make_executor(environment, config, index, rng.choice(WALL_OFFSETS_MS), behaviours))
        for identity in newcomers:
            index = environment.network.validators + len(self.nodes)
            self.nodes.append(Executor(environment, replace(follower, rollup_node=identity), index, 0))

    @property
    def enabled(self) -> tuple[str, ...]:
        """The name of the drawn scenario if it has faulty executors, or else those of the requested behaviours."""
        has_rollup = any(node.identity.rollup == self._faulty_rollup for node in self.nodes)
        if has_rollup and EXECUTOR_SCENARIOS[self._behaviour]:
            return (self._behaviour,)
        return tuple(behaviour.name for behaviour in self._requested)

    @property
    def fired(self) -> Counter[str]:
        """How often the executors departed from the protocol, by the names in `enabled`."""
        counts: Counter[str] = Counter()
        for node in self._list_faulty():
            counts += node.adversary.fired
        return counts if self._requested else Counter({self._behaviour: counts.total()})

    @property
    def actions(self) -> Counter[str]:
        """How often each requested behaviour acted."""
        return self._list_faulty()[0].adversary.actions if self._requested else Counter()

    def _list_faulty(self) -> list[FaultyExecutor]:
        faulty = (node for node in self.nodes if isinstance(node, FaultyExecutor))
        return [node for node in faulty if node.identity.rollup == self._faulty_rollup]
