"""Systematic equivocation tests after "Twins: BFT Systems Made Robust" (Bano et al., 2021).

Each Byzantine validator runs as two unmodified replicas, called twins, that share a key. For each of the first few
views, a scenario fixes the leader and a network partition. The partition connects each correct validator to the first
twins, the second twins or both. Two correct validators can communicate if they share a side.

The partition for view v applies to that view's proposals, votes and certificates until time v * `SLOT_US`. Afterwards
all connections are reset, so that the handshake recovers lost messages (F5), and the network must make progress.

Two scenarios are equivalent if they differ only by renumbering validators or swapping the twins. The script
runs one scenario from each equivalence class.
"""

import copy
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import permutations, product
from typing import NamedTuple, TypeAlias

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.testing.byzantine.host import Effect, Event, FollowerRequest
from sequencer.testing.simulation.byzantine.node import ByzantineNode, SimulatedBehaviour
from sequencer.testing.simulation.byzantine.twins import TwinNode
from sequencer.testing.simulation.checkers.history import RuleViolation
from sequencer.testing.simulation.options import SIMULATION_PARAMETERS, SimulationOptions
from sequencer.testing.simulation.runtime.network import LOST
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND
from sequencer.testing.simulation.simulator import Simulation

FIRST_TWIN = 1
SECOND_TWIN = 2
BOTH = 3
"""The sides of a partition, as a bit mask."""
SLOT_US = 700 * MILLISECOND
"""The time allowed for each partitioned view. It exceeds the duration of a view that times out."""
SCHEDULE_VIEWS = 512
"""The length of the overridden leader schedule, which is longer than any scenario."""
PARAMETERS = Parameters(
    view_timeout_base_ms=100,
    max_view_timeout_ms=2_000,
    pace_ms=50,
    idle_ms=100,
    commitment_interval_ms=SIMULATION_PARAMETERS.commitment_interval_ms,
)
"""Short timeouts, so that a failed view fits in `SLOT_US`."""


class ViewPlan(NamedTuple):
    """The leader and partition of one view. Validators are numbered with the Byzantine ones first."""

    leader: int
    sides: tuple[int, ...]
    """The side of each correct validator: `FIRST_TWIN`, `SECOND_TWIN` or `BOTH`."""


TwinsScenario: TypeAlias = tuple[ViewPlan, ...]


@dataclass(frozen=True, slots=True)
class ScenarioSpace:
    """The set of scenarios for a committee size and a number of partitioned views."""

    validators: int
    twins: int
    """The number of Byzantine validators."""
    views: int
    leaders: int | None = None
    """If set, only validators numbered below this may lead a partitioned view."""
    sides: tuple[int, ...] = (FIRST_TWIN, SECOND_TWIN, BOTH)
    """The sides to which a correct validator may be assigned."""

    @property
    def view_plans(self) -> list[ViewPlan]:
        """All combinations of leader and partition for one view."""
        sides = product(self.sides, repeat=self.validators - self.twins)
        leaders = self.validators if self.leaders is None else self.leaders
        return [ViewPlan(leader, chosen) for chosen in sides for leader in range(leaders)]

    @property
    def scenario_count(self) -> int:
        """The number of scenarios, including equivalent ones."""
        return int(len(self.view_plans) ** self.views)


def enumerate_scenarios(space: ScenarioSpace) -> Iterator[TwinsScenario]:
    """Yield one scenario from each equivalence class."""
    for scenario in product(space.view_plans, repeat=space.views):
        if scenario == canonicalize(space, scenario):
            yield scenario


def sample_scenarios(space: ScenarioSpace, rng: random.Random, count: int) -> list[TwinsScenario]:
    """Return up to `count` random scenarios, no two of which are equivalent."""
    options = space.view_plans
    found: dict[TwinsScenario, None] = {}
    for _ in range(4 * count):
        if len(found) == count:
            break
        found[canonicalize(space, tuple(rng.choice(options) for _ in range(space.views)))] = None
    return list(found)


def canonicalize(space: ScenarioSpace, scenario: TwinsScenario) -> TwinsScenario:
    """Return the lexicographically smallest equivalent scenario."""
    return min(
        _renumber_byzantine(space, tuple(_renumber_correct(space, view, order, is_swapped) for view in scenario))
        for order in permutations(range(space.validators - space.twins))
        for is_swapped in (False, True)
    )


def _renumber_correct(space: ScenarioSpace, view: ViewPlan, order: tuple[int, ...], is_swapped: bool) -> ViewPlan:
    """Permute the correct validators by `order`, and optionally swap the two sides."""
    if view.leader < space.twins:
        leader = view.leader
    else:
        leader = space.twins + order.index(view.leader - space.twins)
    sides = tuple(view.sides[index] for index in order)
    if is_swapped:
        sides = tuple(BOTH if side == BOTH else BOTH - side for side in sides)
    return ViewPlan(leader, sides)


def _renumber_byzantine(space: ScenarioSpace, scenario: TwinsScenario) -> TwinsScenario:
    """Renumber the Byzantine validators in the order in which they first lead, which is their only difference."""
    numbers: dict[int, int] = {}
    for view in scenario:
        if view.leader < space.twins:
            numbers.setdefault(view.leader, len(numbers))
    return tuple(ViewPlan(numbers.get(view.leader, view.leader), view.sides) for view in scenario)


@dataclass(frozen=True, slots=True)
class TwinsResult:
    """The result of one scenario."""

    violations: tuple[RuleViolation, ...]
    has_equivocation: bool
    """Whether a Byzantine key signed two different votes of one kind in a partitioned view."""
    heights: int


def run_twins(space: ScenarioSpace, scenario: TwinsScenario, seed: int = 0) -> TwinsResult:
    """Run the partitioned views, reset all connections, and check that the network makes progress."""
    simulation = make_simulation(space, scenario, seed)
    simulation.start()
    simulation.advance(len(scenario) * SLOT_US)
    for left in range(space.validators):
        for right in range(left + 1, space.validators):
            simulation.network.break_connection(left, right)
    simulation.wait_for_progress()
    history = simulation.history
    return TwinsResult(
        tuple(history.violations), _has_equivocated(simulation, len(scenario)), max(history.log, default=0)
    )


def _has_equivocated(simulation: Simulation, views: int) -> bool:
    """Return whether a Byzantine key signed two different votes of one kind in any of the first `views` views."""
    signed: set[tuple[int, VoteKind, int]] = set()
    for (kind, view, _), signers in simulation.history.epochs[0].votes.items():
        if view <= views:
            for signer in sorted(signers & simulation.roles.byzantine):
                if (signer, kind, view) in signed:
                    return True
                signed.add((signer, kind, view))
    return False


def make_simulation(space: ScenarioSpace, scenario: TwinsScenario, seed: int) -> Simulation:
    """Return an unstarted simulation whose first views follow the scenario."""
    options = SimulationOptions(
        validators=space.validators,
        faults=(),
        parameters=PARAMETERS,
        byzantine=space.twins,
        behaviours=("twins",),
    )
    simulation = Simulation(seed, options)
    script = _Script(simulation, scenario)
    for node in simulation.nodes:
        if isinstance(node, ByzantineNode):
            node.set_behaviours((_ScriptedTwins,), "")
            behaviour = node.behaviours[0]
            assert isinstance(behaviour, _ScriptedTwins)
            behaviour.script = script
    simulation.network.intercept = script.intercept
    return simulation


class _Script:
    """Applies a scenario's leaders and partitions to a simulation."""

    def __init__(self, simulation: Simulation, scenario: TwinsScenario) -> None:
        self._scheduler = simulation.scheduler
        self._scenario = scenario
        twins = sorted(simulation.roles.byzantine)
        correct = [index for index in range(len(simulation.nodes)) if index not in simulation.roles.byzantine]
        self._indices: list[ValidatorIndex] = [*twins, *correct]
        self._numbers = {index: number for number, index in enumerate(self._indices)}
        self._twins = len(twins)
        self._origins: dict[int, tuple[PeerMessage, int]] = {}
        self._override_leaders(simulation)

    def _override_leaders(self, simulation: Simulation) -> None:
        """Override the cached leader schedule of this run's committee (E7)."""
        scripted = [self._indices[view.leader] for view in self._scenario]
        later = [self._indices[number % len(self._indices)] for number in range(SCHEDULE_VIEWS - 1 - len(scripted))]
        leaders = (self._indices[0], *scripted, *later)
        vars(simulation.genesis.committee)["schedule"] = leaders

    def record_origin(self, message: PeerMessage, side: int) -> PeerMessage:
        """Return a copy of the message, and record which twin sends that copy."""
        sent = copy.copy(message)
        self._origins[id(sent)] = (sent, side)
        return sent

    def get_sides(self, peer: ValidatorIndex, message: PeerMessage) -> int:
        """Return the sides that `peer` is on for this message. A Byzantine peer is on the sending twin's side.

        The result is `BOTH` if no partition applies to the message, or if the sending twin is unknown.
        """
        view = self._find_partition(message)
        if view is None:
            return BOTH
        if self._numbers[peer] < self._twins:
            origin = self._origins.get(id(message))
            return BOTH if origin is None else origin[1]
        return view.sides[self._numbers[peer] - self._twins]

    def intercept(self, source: ValidatorIndex, target: ValidatorIndex, message: PeerMessage) -> int | None:
        """Return `LOST` for a message between correct validators on different sides, and otherwise None.

        The twins filter their own traffic.
        """
        if min(self._numbers[source], self._numbers[target]) < self._twins:
            return None
        if self.get_sides(source, message) & self.get_sides(target, message):
            return None
        return LOST

    def _find_partition(self, message: PeerMessage) -> ViewPlan | None:
        """Return the plan for the message's view if that view is still partitioned."""
        if isinstance(message, Proposal):
            number = message.header.view
        elif isinstance(message, Vote | Certificate):
            number = message.view
        else:
            return None
        is_partitioned = number <= len(self._scenario) and self._scheduler.now_us < number * SLOT_US
        return self._scenario[number - 1] if is_partitioned else None


class _ScriptedTwins(SimulatedBehaviour):
    """Runs both twins and routes their messages according to a `_Script`."""

    name = "twins"
    script: _Script

    def start(self) -> None:
        self._second = TwinNode(self.node, self._send_from_second)
        self._second.boot()

    def on_event(self, event: Event) -> bool:
        """Route a message to the twins on its sender's side, and other events to both twins.

        Return whether the first twin should receive the event.
        """
        if isinstance(event, FollowerRequest):
            return True
        if isinstance(event, MessageReceived):
            sides = self.script.get_sides(event.peer, event.message)
        else:
            sides = BOTH
        if sides & SECOND_TWIN:
            self._second.handle(event)
        return bool(sides & FIRST_TWIN)

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        """Restrict the first twin's messages to the peers on its side."""
        if not isinstance(effect, Broadcast | Send):
            return (effect,)
        peers = self.peers if isinstance(effect, Broadcast) else (effect.peer,)
        message = self.script.record_origin(effect.message, FIRST_TWIN)
        return tuple(Send(peer, message) for peer in self._filter(peers, message, FIRST_TWIN))

    def _send_from_second(self, peers: Sequence[ValidatorIndex], message: PeerMessage) -> None:
        sent = self.script.record_origin(message, SECOND_TWIN)
        for peer in self._filter(peers, sent, SECOND_TWIN):
            self.send(peer, sent)

    def _filter(self, peers: Sequence[ValidatorIndex], message: PeerMessage, side: int) -> list[ValidatorIndex]:
        return [peer for peer in peers if self.script.get_sides(peer, message) & side]
