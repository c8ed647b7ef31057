from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from typing import NamedTuple

from sequencer.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.simulation.runner import Mutate
from sequencer.simulation.runtime.node import SimulatedNode
from sequencer.simulation.runtime.scheduler import MILLISECOND, SECOND
from sequencer.simulation.simulator import Simulation
from sequencer.types.peer_messages import PeerMessage
from sequencer.types.recovery import RecordKind

Intercept = Callable[[int, int, PeerMessage], int | None]
"""Maps (source, target, message) to a delay in microseconds, `LOST`, or None for the normal delay."""


class Stage:
    """Four freshly started validators without random faults. The caller advances time."""

    def __init__(self, seed: int = 1) -> None:
        self.simulation = Simulation(seed, SimulationOptions(faults=(), parameters=SIMULATION_PARAMETERS))
        self.simulation.start()

    @property
    def nodes(self) -> list[SimulatedNode]:
        """The validators."""
        return self.simulation.nodes

    def get_leader(self, view: int) -> int:
        """Return the leader of a view."""
        return self.simulation.genesis.committee.get_leader(view)

    def intercept(self, intercept: Intercept | None) -> None:
        """Install a function that delays or drops messages, or remove it with None."""
        self.simulation.network.intercept = intercept

    def advance(self, seconds: float) -> None:
        """Run for `seconds` of simulated time."""
        self.simulation.advance(int(seconds * SECOND))

    def advance_until(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Run until the condition holds or `seconds` have passed, and return whether it holds."""
        for _ in range(int(seconds * 200)):
            if condition():
                return True
            self.simulation.advance(5 * MILLISECOND)
        return condition()

    def get_height(self, node: int) -> int:
        """Return the node's latest delivered height."""
        return max(self.nodes[node].store.durable.blocks, default=0)

    def get_position(self, node: int, lane: int) -> int:
        """Return how far a node has delivered a lane."""
        blocks = self.nodes[node].store.durable.blocks
        return blocks[max(blocks)].header.cut[lane].position if blocks else 0

    def has_logged(self, node: int, kind: RecordKind, number: int) -> bool:
        """Return whether the node's vote log has a durable record of this kind for the view `number`."""
        return any(r.kind is kind and r.number == number for r in self.nodes[node].store.durable.votes)

    def crash(self, node: int) -> None:
        """Kill a node and its connections."""
        self.nodes[node].crash()
        self.simulation.network.drop_node(node)

    def restart(self, node: int) -> None:
        """Restart a node from its disk and reconnect it."""
        self.nodes[node].boot()
        self.simulation.network.reconnect_node(node)

    def submit(self, node: int, item: bytes) -> None:
        """Submit an encoded item as a client."""
        self.nodes[node].submit(1, (item,))


Play = Callable[[Stage], bool]
"""A scripted run that returns whether the protocol reached the expected state."""


class Outcome(NamedTuple):
    """The result of a scenario."""

    is_through: bool
    rules: tuple[str, ...]
    """The violated rules, in the order in which they were reported."""
    detail: str = ""
    """A description of the first violation."""


def perform(scenario: Play, mutate: Mutate | None = None) -> Outcome:
    """Run a scenario, inside the context `mutate()` if one is given."""
    with mutate() if mutate is not None else nullcontext():
        stage = Stage()
        is_through = scenario(stage)
    violations = stage.simulation.ledger.violations
    detail = violations[0].detail if violations else ""
    return Outcome(is_through, tuple(violation.rule for violation in violations), detail)


COMES_THROUGH = Outcome(True, ())
