"""List the simulator's behaviours, and assign random ones to the Byzantine validators of a run."""

import random
from collections.abc import Collection, Sequence

from sequencer.protocol.committee import Committee
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.testing.byzantine import registry
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.executors import ExecutorBehaviour
from sequencer.testing.byzantine.field_mutator import FieldMutator
from sequencer.testing.byzantine.leaders import StallingLeader
from sequencer.testing.simulation.byzantine.slow_reader import SlowReader
from sequencer.testing.simulation.byzantine.twins import Twins
from sequencer.testing.simulation.executors.behaviours import DeadExecutor, ForgedBurns, MisleadingExecutor

_ALL: list[type[Behaviour]] = [
    *registry.BEHAVIOURS.values(),
    SlowReader,
    Twins,
    DeadExecutor,
    ForgedBurns,
    MisleadingExecutor,
]
BEHAVIOURS: dict[str, type[Behaviour]] = {behaviour.name: behaviour for behaviour in _ALL if behaviour.is_simulated}
"""Every behaviour of the simulator by its command-line name."""
MAX_BEHAVIOURS_PER_VALIDATOR = 2
"""The most behaviours that one validator combines. It is small so that they do not mask each other."""
MUTATOR_SHARE = 0.35
"""The probability of choosing the general adversary, which has far more attacks than any other behaviour."""
STALLING_SHARE = 0.15
"""The probability of choosing the stalling leader otherwise, which matters only while a bundle waits for long."""


def get_behaviour(name: str) -> type[Behaviour]:
    """Return one of `BEHAVIOURS` or a user's `module:Class`, or raise `LocalError`."""
    return registry.find_behaviour(name, BEHAVIOURS)


def select_executor_behaviours(names: Sequence[str]) -> list[type[ExecutorBehaviour]]:
    """Return those of the named behaviours that are for executors."""
    return [behaviour for behaviour in map(get_behaviour, names) if issubclass(behaviour, ExecutorBehaviour)]


def list_untested(requested: Sequence[str], acted: Collection[str]) -> list[str]:
    """Return the requested behaviours that make a run fail because they never acted.

    Each behaviour of a user must act. Of built-in ones, any one suffices, because a seed draws only some of them.
    """
    idle = [name for name in requested if name not in acted]
    if len(idle) == len(requested):
        return idle
    return [name for name in idle if name not in BEHAVIOURS]


def draw_behaviours(
    rng: random.Random,
    committee: Committee,
    members: frozenset[ValidatorIndex],
    names: tuple[str, ...],
    has_epochs: bool = False,
    has_encrypted: bool = False,
) -> dict[ValidatorIndex, tuple[str, ...]]:
    """Assign the validators' behaviours among `names`, or all of them if it has none, to each of `members`.

    Each validator normally gets one or two. If the members have more voting power than the protocol tolerates, each
    gets all of them, so that they can collude to violate an invariant.
    """
    requested = tuple(name for name in names if get_behaviour(name).role == "validator")
    allowed = requested or tuple(
        name
        for name, behaviour in BEHAVIOURS.items()
        if behaviour.role == "validator"
        and (has_epochs or not behaviour.needs_epochs)
        and (has_encrypted or not behaviour.needs_encrypted)
    )
    exceeds_tolerance = committee.get_power(members) > committee.fault_power
    return {member: allowed if exceeds_tolerance else _draw_names(rng, allowed) for member in sorted(members)}


def _draw_names(rng: random.Random, names: tuple[str, ...]) -> tuple[str, ...]:
    """Return one or two of the names, in catalogue order."""
    drawn = rng.sample(names, rng.randint(1, min(MAX_BEHAVIOURS_PER_VALIDATOR, len(names))))
    if FieldMutator.name in names and rng.random() < MUTATOR_SHARE:
        drawn[0] = FieldMutator.name
    elif StallingLeader.name in names and rng.random() < STALLING_SHARE:
        drawn[0] = StallingLeader.name
    return tuple(name for name in dict.fromkeys((*BEHAVIOURS, *names)) if name in drawn)
