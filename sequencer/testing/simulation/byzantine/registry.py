"""Assign random behaviours to the Byzantine validators of a run."""

from __future__ import annotations

import random

from sequencer.protocol.committee import Committee
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.flooding_peer import FloodingPeer
from sequencer.testing.byzantine.leaders import (
    TimestampManipulator,
)
from sequencer.testing.byzantine.registry import VALIDATOR_BEHAVIOURS
from sequencer.testing.simulation.byzantine.slow_reader import SlowReader
from sequencer.testing.simulation.byzantine.twins import Twins

_SIMULATOR_ONLY: dict[type[Behaviour], list[type[Behaviour]]] = {
    FloodingPeer: [SlowReader],
    TimestampManipulator: [Twins],
}
"""The behaviours that need a simulated disk or network, each under the one that precedes it in `BEHAVIOURS`."""
BEHAVIOURS: dict[str, type[Behaviour]] = {
    behaviour.name: behaviour
    for shared in VALIDATOR_BEHAVIOURS.values()
    if shared.is_simulated
    for behaviour in (shared, *_SIMULATOR_ONLY.get(shared, ()))
}
"""Every behaviour of the simulator by its command-line name."""
MAX_BEHAVIOURS_PER_VALIDATOR = 2
"""A small limit prevents behaviours from masking each other."""


def draw_behaviours(
    rng: random.Random,
    committee: Committee,
    members: frozenset[ValidatorIndex],
    names: tuple[str, ...],
    has_epochs: bool = False,
    has_encrypted: bool = False,
) -> dict[ValidatorIndex, tuple[str, ...]]:
    """Assign behaviours from `names`, or from all behaviours if it is empty, to each validator in `members`.

    Each validator normally gets one or two. If the members have more voting power than the protocol tolerates, each
    gets all of them, so that they can collude to violate an invariant.
    """
    allowed = names or tuple(
        name
        for name, each in BEHAVIOURS.items()
        if (has_epochs or not each.needs_epochs) and (has_encrypted or not each.needs_encrypted)
    )
    exceeds_tolerance = committee.get_power(members) > committee.fault_power
    return {member: allowed if exceeds_tolerance else _draw_names(rng, allowed) for member in sorted(members)}


def _draw_names(rng: random.Random, names: tuple[str, ...]) -> tuple[str, ...]:
    """Return one or two of the names, in catalogue order."""
    drawn = rng.sample(names, rng.randint(1, min(MAX_BEHAVIOURS_PER_VALIDATOR, len(names))))
    return tuple(name for name in BEHAVIOURS if name in drawn)
