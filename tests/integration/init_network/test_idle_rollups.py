"""A rollup without items adds almost nothing to a block, whatever its kind."""

import cProfile
from collections import Counter

import pytest

from sequencer.execution.engine.capture import WriteMeter
from sequencer.execution.engine.empty_blocks import TURNS_PER_SECOND
from sequencer.execution.engine.startup import copy_engine, start_engine
from sequencer.testing.bench.idle_rollups import add_idle_rollups
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.core.executors import LogHarness
from tests.support.tools import needs_engine

pytestmark = needs_engine
IDLE_COUNT = 40
MAX_CALLS_PER_ROLLUP = 20
"""Enough to hash the rollup's leaf under `exec_root`, but not to read a state."""


def start(kind: str, count: int, is_development: bool = False) -> LogHarness:
    config = DevnetConfig(
        1, add_idle_rollups("alpha", count, kind), seed=1, profile="development" if is_development else "public"
    )
    genesis = generate_network(config).genesis
    return LogHarness(start_engine(genesis), genesis=genesis)


def count_calls_per_block(log: LogHarness) -> int:
    """Count the work for the second block, because the first one visits every rollup."""
    writes = WriteMeter()
    for _ in range(2):
        with cProfile.Profile() as profile:
            log.add()
            log.nodes[0].state.describe_prices()
            writes.measure(log.nodes[0].state)
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.parametrize(
    ("kind", "is_development"),
    [
        ("transfer", False),
        ("data", False),
        ("evm", False),
        ("evm", True),
        ("client:executors=1", False),
        ("geth:executors=1", False),
        ("transfer:executors=1:security=optimistic", False),
    ],
)
def test_block_only_hashes_the_leaf_of_an_idle_rollup(kind: str, is_development: bool) -> None:
    alone = count_calls_per_block(start(kind, 0, is_development))
    crowded = count_calls_per_block(start(kind, IDLE_COUNT, is_development))
    assert crowded - alone <= IDLE_COUNT * MAX_CALLS_PER_ROLLUP


def test_A33_idle_evms_take_turns_and_a_restored_node_agrees() -> None:
    log = start("evm", IDLE_COUNT)
    log.add(step_ms=60_000)
    log.add(step_ms=2_000)
    sealed: Counter[int] = Counter()
    for _ in range(2 * IDLE_COUNT // TURNS_PER_SECOND):
        log.nodes = (log.nodes[0], copy_engine(log.nodes[0]))
        block = log.add(step_ms=1_000)
        assert len(block.evm_blocks) == TURNS_PER_SECOND
        assert log.nodes[1].state.commitment == block.commitment
        sealed.update(evm_block.rollup for evm_block in block.evm_blocks)
    assert list(sealed.values()) == [2] * IDLE_COUNT
