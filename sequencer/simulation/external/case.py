"""Run one seeded test case for external rollups.

A case adds random blocks while executors crash and nodes restart, then adds blocks without new bundles until every
bundle is decided. The property tests and the mutant runner call it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random

from sequencer.simulation.external.checks import LogWatch
from sequencer.simulation.external.executors import Executors
from sequencer.simulation.external.network import Network, Shape, draw_shape
from sequencer.simulation.external.nodes import NodeWatch
from sequencer.types.primitives import RollupId

BLOCKS = 14
MAX_BUNDLES_PER_BLOCK = 7
MAX_HOSTILE_PER_BLOCK = 2
SUBSETS: tuple[tuple[RollupId, ...], ...] = ((), (1,), (2, 3), (1, 2, 3))
"""Choices for the rollups that a node executes in addition to the embedded ones."""
ALL = (1, 2, 3)
NODES = 3
"""One node executes no external rollup, one executes some, and one executes all."""


class Case:
    """A log generator with its checkers attached. Its steps can be called in any order."""

    def __init__(self, seed: int, shape: Shape) -> None:
        self.network = Network(seed, shape)
        self.log = LogWatch(self.network)
        self.nodes = NodeWatch(self.network, self.log, (SUBSETS[0], SUBSETS[1 + seed % 2], ALL))
        if not shape.is_ideal:
            Executors(self.network, self.nodes.nodes[0])

    @property
    def counts(self) -> Counter[str]:
        return self.network.counts

    def toggle(self, rollup: RollupId) -> None:
        """Crash all executors of a rollup, or recover them if they are down."""
        self.network.crashed ^= {rollup}

    def restart(self, node: int) -> None:
        """Restart a node from its latest snapshot."""
        self.nodes.nodes[node].restart()
        self.counts["restarts"] += 1

    def finish(self, late: tuple[RollupId, ...]) -> None:
        """Recover all executors, drain the log and run the final checks, with a new node that executes `late`."""
        self.network.crashed.clear()
        self.network.drain()
        self.log.check_end()
        self.nodes.check_end()
        self.nodes.check_late(late)


def make_shape(seed: int) -> Shape:
    """Return a seed's configuration. Half use the product's executors, and 1/8 have a compromised rollup."""
    random = Random(seed)
    shape = replace(draw_shape(random, ALL if seed % 3 == 0 else None), is_ideal=seed % 2 == 0)
    return replace(shape, liars=frozenset({random.choice(sorted(shape.split))})) if seed % 16 in (6, 15) else shape


def play_case(seed: int) -> Counter[str]:
    """Run the case for a seed and return event counts, such as "commits" and "restarts".

    Raises:
        InvariantError: A check failed.
    """
    random, case = Random(~seed), Case(seed, make_shape(seed))
    for _ in range(BLOCKS):
        if random.random() < 0.08:
            case.toggle(random.choice(sorted(case.network.shape.split)))
        case.network.add_block(random.randint(0, MAX_BUNDLES_PER_BLOCK), random.randint(0, MAX_HOSTILE_PER_BLOCK))
        if random.random() < 0.1:
            case.restart(random.randrange(NODES))
    case.finish(random.choice(SUBSETS))
    return case.counts
