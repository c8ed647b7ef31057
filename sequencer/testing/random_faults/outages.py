"""Draw the outages that last until an application's calls end badly (docs/guides/errors.md).

    rollup_outage     most executors of one rollup are down, until a bundle has timed out and the rollup is suspended
    quorum_outage     the chain stands still for longer than a client waits by default
    expiring_outage   the chain stands still for longer than a bundle is valid by default

Each is an episode of its own.
"""

import itertools
import random
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from sequencer.sdk.builder import DEFAULT_VALID_SECONDS
from sequencer.sdk.client import DEFAULT_WAIT_SECONDS
from sequencer.testing.random_faults.episodes import ScheduledFault
from sequencer.testing.random_faults.fault_list import Call
from sequencer.testing.random_faults.targets import FaultTargets

OUTAGES = ("rollup_outage", "rollup_outage", "quorum_outage", "expiring_outage")
"""The kinds, which are drawn without replacement. One that a network cannot have leaves its turn empty."""
OUTAGE_PERIOD = 5
"""The number of ordinary episodes for each turn."""
MARGIN_SECONDS = 6.0
"""The time that an application has to send the bundle that meets an outage, and for a rollup also the next one."""
LONE_VALIDATOR_COST_MS = 500
STANDSTILL_COST_SECONDS = 10.0
"""The part of a schedule that a chain's standstill uses up in virtual time, which is about what its CPU time equals."""


class Outage(NamedTuple):
    """The faults of an episode, and the time from the last of them to its `heal`."""

    faults: tuple[ScheduledFault, ...]
    seconds: float
    cost_seconds: float
    """The part of the schedule's length that it uses up. The rest of its time lengthens the run."""


def draw_turns(generator: random.Random) -> Iterator[str | None]:
    """Yield for each ordinary episode the kind of the outage that precedes it, or None."""
    for _ in itertools.count():
        for kind in generator.sample(OUTAGES, len(OUTAGES)):
            # An outage of a rollup comes first, because it would not fit into a short run otherwise.
            position = 0 if kind == "rollup_outage" else generator.randrange(3)
            yield from (kind if index == position else None for index in range(OUTAGE_PERIOD))


def draw_outage(
    generator: random.Random, kind: str, network: FaultTargets, staked: Sequence[str], retired: Sequence[str]
) -> Outage | None:
    """Return an outage of this kind, or None if the network cannot have it."""
    verb = generator.choice(("kill", "pause"))
    if kind == "rollup_outage":
        if not network.executors_by_rollup:
            return None
        executors = generator.choice(network.executors_by_rollup)
        steps = tuple(Call(verb, (node,)) for node in generator.sample(executors, -(-len(executors) // 2)))
        seconds = network.timeout_seconds + MARGIN_SECONDS
        return Outage((ScheduledFault(kind, steps),), seconds, cost_seconds=seconds)
    is_expiring = kind == "expiring_outage"
    # A checker would poll and send for all of these ten minutes, and an L1's contract could freeze the chain.
    if is_expiring and (network.has_checker or network.has_l1):
        return None
    # A validator that has retired may still be in the committee.
    victims = [*generator.sample(staked, -(-len(staked) // 3)), *retired]
    steps = tuple(Call(verb, (node,)) for node in victims)
    # The other nodes follow once they have taken a bundle, because a paused node costs no CPU time.
    others = [node for node in (*staked, *network.executors, *network.full_nodes) if node not in victims]
    later = [Call("pause", (node,)) for node in others] if is_expiring else []
    if len(victims) == len(staked) == 1 and network.is_virtual:
        # No other validator could take a bundle, so this one first becomes slow enough to stop in the middle of one.
        # It would finish that bundle after a pause, so it must restart for the bundle to expire.
        later = [Call("restart", (victims[0],)), Call("pause", (victims[0],)), *later] if is_expiring else list(steps)
        steps = (Call("cpu_cost", (victims[0], LONE_VALIDATOR_COST_MS)),)
    lead_seconds = MARGIN_SECONDS if later else 0.0
    faults = (ScheduledFault(kind, steps, lead_seconds=lead_seconds), ScheduledFault("", tuple(later)))
    seconds = (DEFAULT_VALID_SECONDS if is_expiring else DEFAULT_WAIT_SECONDS) + MARGIN_SECONDS
    is_cheap = network.is_virtual and not network.has_checker
    cost_seconds = STANDSTILL_COST_SECONDS if is_cheap else lead_seconds + seconds
    return Outage(faults if later else faults[:1], seconds, cost_seconds)
