"""Choose the faulty validators of a simulated run.

The protocol tolerates faulty validators with a combined voting power of at most F, just under a third of the total.
Byzantine validators use that budget first, and validators with unreliable hardware use the rest. A caller may request
more Byzantine validators than F allows in order to show that the checkers then report a violation.
"""

import random
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Roles:
    """The indices of the validators that may be faulty in one run."""

    byzantine: frozenset[int]
    """Validators that run Byzantine behaviours. The invariants do not apply to them."""
    unreliable: frozenset[int]
    """Validators whose disk may corrupt or lose synced data, and whose clock may exceed the allowed drift."""


def draw_roles(
    rng: random.Random, powers: tuple[int, ...], byzantine_count: int, max_power: int | None = None
) -> Roles:
    """Choose the Byzantine validators, within F if possible, and fill the rest of F with unreliable ones.

    `max_power` lowers F for a run whose committee can shrink.
    """
    fault_power = min((sum(powers) - 1) // 3, max_power or sum(powers))
    order = rng.sample(range(len(powers)), len(powers))
    byzantine = _pick(order, powers, fault_power, byzantine_count)
    if len(byzantine) < byzantine_count:
        by_power = sorted(order, key=lambda index: powers[index])
        byzantine = frozenset(by_power[:byzantine_count])
    remaining = fault_power - sum(powers[index] for index in byzantine)
    others = [index for index in order if index not in byzantine]
    return Roles(byzantine, _pick(others, powers, remaining, len(others)))


def _pick(order: list[int], powers: tuple[int, ...], max_power: int, max_count: int) -> frozenset[int]:
    """Select validators greedily in `order` without exceeding either limit."""
    chosen: list[int] = []
    for index in order:
        if len(chosen) < max_count and sum(powers[other] for other in chosen) + powers[index] <= max_power:
            chosen.append(index)
    return frozenset(chosen)
