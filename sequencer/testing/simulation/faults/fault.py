"""The types that describe a simulated fault.

A `FaultKind` draws its faults before the run and injects them during it. Each kind and each fault has its own
random stream, so shrinking a failed run can remove a fault without changing the others. A fault *fires* when it affects
a correct validator.

A *transient* fault ends by the virtual time `HEAL_US`. A *lasting* one starts before that time and has no end.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from msgspec import Struct

from sequencer.protocol.codec import U32
from sequencer.protocol.errors import LocalError
from sequencer.testing.simulation.runtime.crash_points import BoundaryWrite, CrashPoint, Survival
from sequencer.testing.simulation.runtime.network import Partition, SimulatedNetwork
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND, SECOND, Scheduler

MAX_START_US = HEAL_US - 3 * SECOND
MAX_END_US = HEAL_US - 1 * SECOND
ANY_PAIR_SHARE = 0.2
"""The probability that a faulty connection is drawn from all validators rather than only the correct ones."""


class SimulatedFault(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One planned fault. Times are in microseconds of virtual time."""

    kind: str
    number: U32
    """The index among the faults of this kind, which seeds the fault's random stream."""
    start_us: U32
    end_us: U32
    nodes: tuple[U32, ...]
    """The affected nodes or, for a network fault, one side of the connections. Executors follow the validators."""
    targets: tuple[U32, ...] = ()
    """The other side of the affected connections."""
    magnitude: int = 0
    """A parameter whose meaning depends on the kind, such as a delay or a clock offset."""
    crash_point: CrashPoint | None = None
    """The step of a write at which the nodes crash, if the kind waits for one."""
    boundary_write: BoundaryWrite | None = None
    """The write that the crash interrupts, if the kind waits for the end of an epoch."""


@dataclass(frozen=True, slots=True)
class PlanContext:
    """The random stream and the facts about the network from which a kind draws its faults."""

    kind: str
    rng: random.Random
    validators: int
    correct: tuple[int, ...]
    """The validators that are not Byzantine."""
    unreliable: tuple[int, ...]
    """The validators whose disk may lose synced data and whose clock may exceed the allowed drift."""
    drift_ms: int
    """The clock drift that the protocol allows."""
    executors: tuple[int, ...] = ()
    """The node indices of the executors, if the run has external rollups."""
    number: int = 0
    """The number of the fault that is being drawn."""

    def make_fault(
        self,
        span: tuple[int, int],
        *,
        nodes: tuple[int, ...],
        targets: tuple[int, ...] = (),
        magnitude: int = 0,
        crash_point: CrashPoint | None = None,
        boundary_write: BoundaryWrite | None = None,
    ) -> SimulatedFault:
        """Return the fault that is being drawn. `span` is (start_us, end_us)."""
        start_us, end_us = span
        return SimulatedFault(
            kind=self.kind,
            number=self.number,
            start_us=start_us,
            end_us=end_us,
            nodes=nodes,
            targets=targets,
            magnitude=magnitude,
            crash_point=crash_point,
            boundary_write=boundary_write,
        )

    def draw_span(self, shortest_ms: int, longest_ms: int) -> tuple[int, int]:
        """Return (start_us, end_us) for a duration in the given range, truncated at `MAX_END_US`."""
        start_us = self.rng.randint(1 * SECOND, MAX_START_US)
        return start_us, min(MAX_END_US, start_us + self.rng.randint(shortest_ms, longest_ms) * MILLISECOND)

    def draw_node(self) -> int:
        return self.rng.randrange(self.validators)

    def draw_pair(self) -> tuple[int, int]:
        """Return two different validators, usually correct ones."""
        is_any = len(self.correct) < 2 or self.rng.random() < ANY_PAIR_SHARE
        one, other = self.rng.sample(range(self.validators) if is_any else self.correct, 2)
        return one, other

    def draw_group(self) -> tuple[int, ...]:
        """Return one validator or, less often, several or all of them."""
        count = self.rng.choice((1, 1, 1, self.rng.randint(1, self.validators), self.validators))
        return tuple(sorted(self.rng.sample(range(self.validators), count)))

    def draw_unreliable(self) -> tuple[int, ...]:
        """Return one unreliable validator, or an empty tuple if there is none."""
        return (self.rng.choice(self.unreliable),) if self.unreliable else ()


@dataclass(frozen=True, slots=True)
class LastingFaults:
    """The lasting faults that are in effect."""

    down: set[int] = field(default_factory=set)
    """The nodes that do not restart."""
    broken: dict[tuple[int, int], Partition] = field(default_factory=dict)
    """The broken links, by their lower and higher node."""


@dataclass(frozen=True, slots=True)
class FaultContext:
    """The parts of a running simulation on which one fault acts."""

    scheduler: Scheduler
    rng: random.Random
    network: SimulatedNetwork
    nodes: Sequence[SimulatedNode]
    record_fired: Callable[..., None]
    """`record_fired(*nodes)` counts the fault as fired if all the given nodes are correct."""
    crash: Callable[[int, Survival, int], bool]
    """`crash(node, survival, restart_us)` kills a node, schedules its restart and returns whether it crashed."""
    mark_faulty: Callable[[int], None]
    """Exempts a node from the invariants for the rest of the run."""
    lasting: LastingFaults


@dataclass(frozen=True, slots=True)
class FaultKind:
    """A kind of fault, which `sequencer simulate --faults` selects by name."""

    name: str
    counts: tuple[int, int]
    """The minimum and maximum number of faults in a run that enables this kind."""
    draw: Callable[[PlanContext], SimulatedFault]
    """Draws one fault. A result without nodes is discarded."""
    inject: Callable[[SimulatedFault, FaultContext], None]
    """Starts the fault and schedules its end. It is called at the fault's `start_us`."""
    is_pairwise: bool = False
    """Whether a fault needs exactly one node and one different target."""
    targets_executors: bool = False
    """Whether the fault applies to executors. Only then does its context list them among the nodes."""
    needs_epochs: bool = False
    """Whether only the runs with short epochs can have it."""
    required_fields: tuple[str, ...] = ()
    """The fields of a fault that must not be None."""

    def verify(self, fault: SimulatedFault) -> None:
        """Raise `LocalError` if the fault, which may come from a replay file, cannot be injected."""
        if not fault.start_us <= fault.end_us < HEAL_US:
            raise LocalError(f"plan: {fault.kind} {fault.number}: end_us must be {fault.start_us}..{HEAL_US - 1}")
        for name in self.required_fields:
            if getattr(fault, name) is None:
                raise LocalError(f"plan: {fault.kind} {fault.number}: {name} is missing; shrink the seed again")
        ends = (len(fault.nodes), len(fault.targets), len({*fault.nodes, *fault.targets}))
        if self.is_pairwise and ends != (1, 1, 2):
            raise LocalError(f"plan: {fault.kind} {fault.number}: nodes and targets must name one pair of validators")
