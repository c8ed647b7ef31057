"""A node says of a split rollup what it knows: an executor its own settled height, a validator the certified one.

What a client asks of a node's executor must not hold up the node.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from sequencer.api.results import RollupStatus
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.node.publisher import Publisher
from sequencer.node.rpc_backend import DRY_RUN_TIMEOUT_SECONDS, NodeBackend, describe_rollups
from sequencer.rpc.backend import UnavailableError
from sequencer.types.genesis import RollupKind
from tests.support.execution import make_child
from tests.support.external_rollups import DELTA, EXTERNAL_GENESIS, ExternalHarness, write_leg


class Node:
    """A node's queries over an executor that is busy while much waits."""

    def __init__(self) -> None:
        self.chain = ExternalHarness()
        heavy = [write_leg(DELTA, f"{n}", read=[f"{m:03}" for m in range(255)]) for n in range(130)]
        self.chain.run(*[self.chain.bundle(leg) for leg in heavy])
        self.executor: ExecutionEngine = self.chain.engine
        self.executor.begin(make_child(self.executor.header), [])
        other: Any = SimpleNamespace(write=lambda *_: None)
        self.reports = Publisher(other, other, other, other, self.executor.commitment)
        replica: Any = SimpleNamespace(engine=self.executor)
        settings: dict[str, Any] = {"durability": "os", "executes": None, "accounts": None}
        self.queries = NodeBackend("val0", EXTERNAL_GENESIS, replica, other, self.reports, other, **settings)
        self.item, _ = self.chain.make_item(self.chain.bundle(write_leg(DELTA, "asked")))


async def test_check_waits_for_the_end_of_the_block(autojump_clock: MockClock) -> None:
    """What waits would have to be taken in once more, which takes seconds."""
    node = Node()
    heights = []

    async def ask() -> None:
        heights.append((await node.queries.simulate_bundle(node.item, is_signed=False))[0])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        await wait_all_tasks_blocked()
        assert not heights
        node.executor.step(1)
        node.reports.on_executed(node.executor.finish())
    assert heights == [2]


async def test_check_is_refused_if_the_block_does_not_end(autojump_clock: MockClock) -> None:
    """The client hears it soon, and may ask again or elsewhere."""
    node, start = Node(), trio.current_time()
    with pytest.raises(UnavailableError, match="ask again"):
        await node.queries.simulate_bundle(node.item, is_signed=False)
    assert trio.current_time() - start == pytest.approx(DRY_RUN_TIMEOUT_SECONDS)


def test_split_rollup_is_executed_by_its_executors_only() -> None:
    """Others tell what was certified last."""
    validator = describe_rollups(EXTERNAL_GENESIS, ExecutionEngine(EXTERNAL_GENESIS), 0)
    executor = describe_rollups(EXTERNAL_GENESIS, ExecutionEngine(EXTERNAL_GENESIS, frozenset({DELTA})), 0)
    assert RollupStatus("delta", RollupKind.EXTERNAL, False, None, 0, False, False) in validator
    assert RollupStatus("delta", RollupKind.EXTERNAL, True, 0, 0, False, False) in executor
    natives = [status for status in validator if status.certified_resolved_height is None]
    assert all(status.is_executed and status.resolved_height == 0 for status in natives)
