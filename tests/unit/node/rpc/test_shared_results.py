"""Clients that read the same block share the work, also if another server has the block."""

from collections import Counter
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from sequencer.api.ethereum import LogCriteria
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.eth.filters import BlockCursor, LogCursor
from sequencer.node.rpc.shared_results import SharedResults
from tests.support.geth_client import make_source


async def test_least_recently_used_result_is_evicted_and_an_oversized_one_evicts_nothing() -> None:
    shared = SharedResults(max_bytes=2)
    computed = []
    for key in ("a", "b", "a", "large", "c", "a", "b", "large"):
        work = AsyncMock(return_value=key)
        assert await shared.compute(key, work, len) == key
        computed += [key] * work.await_count
    assert computed == ["a", "b", "large", "c", "b", "large"]


async def test_waiting_client_takes_over_if_the_working_one_disconnects(nursery: trio.Nursery) -> None:
    shared = SharedResults()
    work = AsyncMock(return_value="block")
    async with trio.open_nursery() as first_client:
        first_client.start_soon(shared.compute, 1, trio.sleep_forever, len)
        await wait_all_tasks_blocked()
        for _ in range(3):
            nursery.start_soon(shared.compute, 1, work, len)
        await wait_all_tasks_blocked()
        work.assert_not_awaited()
        first_client.cancel_scope.cancel()
    await wait_all_tasks_blocked()
    work.assert_awaited_once()


async def test_errors_and_missing_blocks_are_not_remembered() -> None:
    shared = SharedResults()
    work = AsyncMock(side_effect=[UnavailableError("retry"), None, "block"])
    with pytest.raises(UnavailableError):
        await shared.fetch(1, work, len)
    assert [await shared.fetch(1, work, len) for _ in range(3)] == [None, "block", "block"]


async def test_geth_is_asked_once_for_all_readers_and_a_frozen_rollup_serves_nothing() -> None:
    calls = Counter[str]()

    async def geth(method: str, params: list[Any]) -> Any:
        calls[method] += 1
        return {"eth_blockNumber": "0x1", "eth_getBlockByNumber": {"number": "0x1"}}.get(method, [{}])

    node = Mock()
    node.get_executed_state().is_frozen.return_value = False
    source = make_source(node, geth, RpcLimits())
    async with trio.open_nursery() as readers:
        for _ in range(10):
            readers.start_soon(BlockCursor(source, 0, dict).poll)
            readers.start_soon(LogCursor(source, 0, LogCriteria()).poll)
            readers.start_soon(source.read, "eth_getBlockReceipts", ["latest"])
    assert calls == {"eth_blockNumber": 2, "eth_getBlockByNumber": 1, "eth_getLogs": 1, "eth_getBlockReceipts": 1}

    node.get_executed_state().is_frozen.return_value = True
    with pytest.raises(UnavailableError):
        await source.read("eth_getBlockReceipts", ["0x1"])
