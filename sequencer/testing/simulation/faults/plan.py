"""Draw the fault plan of a seed before its run starts.

Each seed enables only a random subset of the fault kinds, so that one kind cannot always mask another (swarm testing,
Groce et al., 2012).
"""

import random
from collections.abc import Sequence
from dataclasses import replace

from sequencer.testing.simulation.faults import boundary, clocks, disk, executors, lasting, load, network, process
from sequencer.testing.simulation.faults.fault import FaultKind, PlanContext, SimulatedFault
from sequencer.testing.simulation.faults.roles import Roles

SWARM_SHARE = 0.3
"""The probability that a seed enables an allowed kind."""
BOUNDARY_SHARE = 0.6
"""The probability that a seed with epochs enables a kind of fault that needs them."""

CATALOGUE: dict[str, FaultKind] = {
    kind.name: kind
    for family in (process, disk, clocks, network, executors, boundary, load, lasting)
    for kind in family.KINDS
}
"""Every kind by name."""
ALL_FAULTS: tuple[str, ...] = tuple(CATALOGUE)
"""The names of all kinds. A kind's position seeds its random stream, so a rename does not change any run."""


def plan_faults(
    seed: int,
    validators: int,
    roles: Roles,
    drift_ms: int,
    kinds: Sequence[str],
    executor_count: int = 0,
    has_epochs: bool = False,
) -> tuple[SimulatedFault, ...]:
    """Return the faults of the allowed `kinds` for one seed, sorted by start time."""
    plan: list[SimulatedFault] = []
    correct = tuple(index for index in range(validators) if index not in roles.byzantine)
    followers = tuple(range(validators, validators + executor_count))
    for name in kinds:
        rng = random.Random(f"{seed}/faults/{ALL_FAULTS.index(name)}")
        if rng.random() < (BOUNDARY_SHARE * has_epochs if CATALOGUE[name].needs_epochs else SWARM_SHARE):
            context = PlanContext(
                kind=name,
                rng=rng,
                validators=validators,
                correct=correct,
                unreliable=tuple(sorted(roles.unreliable)),
                drift_ms=drift_ms,
                executors=followers,
            )
            plan.extend(_draw_kind(CATALOGUE[name], context))
    return tuple(sorted(plan, key=lambda fault: (fault.start_us, ALL_FAULTS.index(fault.kind), fault.number)))


def _draw_kind(kind: FaultKind, context: PlanContext) -> list[SimulatedFault]:
    count = context.rng.randint(*kind.counts)
    faults = [kind.draw(replace(context, number=number)) for number in range(count)]
    return [fault for fault in faults if fault.nodes]
