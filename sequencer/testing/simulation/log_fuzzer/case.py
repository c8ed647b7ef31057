"""Run one seeded test case for external rollups.

A case adds random blocks while executors crash and nodes restart, then adds blocks without new bundles until every
bundle is decided. The property tests and the mutant runner call it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random

from sequencer.protocol.primitives import RollupId
from sequencer.testing.simulation.log_fuzzer.checks import LogChecker
from sequencer.testing.simulation.log_fuzzer.generator import CaseConfig, LogGenerator, draw_config
from sequencer.testing.simulation.log_fuzzer.nodes import NodeChecker
from sequencer.testing.simulation.log_fuzzer.workload import GAMMA

BLOCKS = 14
OPTIMISTIC_BLOCKS = 30
"""The length of a case with an optimistic rollup, which lets several segments become final."""
MAX_BUNDLES_PER_BLOCK = 7
MAX_HOSTILE_PER_BLOCK = 2
SUBSETS: tuple[tuple[RollupId, ...], ...] = ((), (1,), (2, 3), (1, 2, 3))
"""Choices for the rollups that a node executes in addition to the embedded ones."""
ALL = (1, 2, 3)
NODES = 3
"""One node executes no external rollup, one executes some, and one executes all."""


class Case:
    """A log generator with its checkers attached. Its steps can be called in any order."""

    def __init__(self, seed: int, config: CaseConfig) -> None:
        self.generator = LogGenerator(seed, config)
        self.log = LogChecker(self.generator)
        self.nodes = NodeChecker(self.generator, self.log, (SUBSETS[0], SUBSETS[1 + seed % 2], ALL))

    @property
    def counts(self) -> Counter[str]:
        return self.generator.counts

    def toggle_executors(self, rollup: RollupId) -> None:
        """Crash all executors of a rollup, or recover them if they are down."""
        self.generator.crashed ^= {rollup}

    def restart(self, node: int) -> None:
        """Restart a node from its latest snapshot."""
        self.nodes.nodes[node].restart()
        self.counts["restarts"] += 1

    def finish(self, late: tuple[RollupId, ...]) -> None:
        """Recover all executors, drain the log and run the final checks, with a new node that executes `late`."""
        self.generator.crashed.clear()
        self.generator.drain()
        self.log.check_end()
        self.nodes.check_end()
        self.nodes.check_replay(late)


def make_config(seed: int) -> CaseConfig:
    """Return a seed's configuration. One in eight has a compromised rollup, and one in five has nearly full ones."""
    random = Random(seed)
    config = draw_config(random, ALL if seed % 3 == 0 else None)
    if seed % 5 == 4:
        config = replace(config, room=seed % 3 * 40)
    if seed % 16 in (6, 15):
        return replace(config, compromised=frozenset({random.choice(sorted(config.external))}))
    return config


def run_case(seed: int, is_optimistic: bool = False) -> Counter[str]:
    """Run the case for a seed and return event counts, such as "commits" and "restarts".

    Raises:
        InvariantError: A check failed.
    """
    random = Random(~seed)
    config = make_config(seed)
    if is_optimistic:
        compromised = frozenset({GAMMA} if seed % 4 == 2 else ())
        config = replace(config, external=config.external | {GAMMA}, compromised=compromised, is_optimistic=True)
    case = Case(seed, config)
    for _ in range(OPTIMISTIC_BLOCKS if is_optimistic else BLOCKS):
        if random.random() < 0.08:
            case.toggle_executors(random.choice(sorted(case.generator.config.external)))
        case.generator.add_block(random.randint(0, MAX_BUNDLES_PER_BLOCK), random.randint(0, MAX_HOSTILE_PER_BLOCK))
        if random.random() < 0.1:
            case.restart(random.randrange(NODES))
    case.finish(random.choice(SUBSETS))
    return case.counts
