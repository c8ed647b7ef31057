"""Concurrent simulations share a request, but never an error."""

from collections.abc import Sequence
from contextlib import suppress
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from sequencer.api import ethereum as api
from sequencer.api.errors import RpcError
from sequencer.node.rpc.eth.sources.batching import Batcher
from sequencer.node.rpc.eth.sources.relay import serve_simulations
from sequencer.protocol.errors import LocalError


class Server:
    """Doubles numbers once all callers are waiting, and refuses a whole request that has a negative one."""

    def __init__(self) -> None:
        self.sizes: list[int] = []
        self.results: dict[int, int] = {}
        self._may_answer = trio.Event()
        self._batcher = Batcher(self._double)

    async def _double(self, numbers: Sequence[int]) -> list[int]:
        self.sizes.append(len(numbers))
        await self._may_answer.wait()
        if min(numbers) < 0:
            raise LocalError("a number is negative")
        return [2 * number for number in numbers]

    async def call_all(self, numbers: Sequence[int], impatient: int | None = None) -> None:
        scopes = {number: trio.CancelScope() for number in numbers}

        async def call(number: int) -> None:
            with suppress(LocalError), scopes[number]:
                self.results[number] = await self._batcher.call(number)

        async with trio.open_nursery() as nursery:
            for number in numbers:
                nursery.start_soon(call, number)
                await wait_all_tasks_blocked()
            if impatient is not None:
                scopes[impatient].cancel()
            self._may_answer.set()


async def test_calls_during_a_request_form_bounded_batches(mock_clock: MockClock) -> None:
    server = Server()
    await server.call_all(range(20))
    assert server.results == {number: 2 * number for number in range(20)}
    assert server.sizes == [1, 16, 3]


async def test_invalid_call_does_not_fail_its_batch(mock_clock: MockClock) -> None:
    server = Server()
    await server.call_all([1, 2, -3, 4])
    assert server.results == {1: 2, 2: 4, 4: 8}


async def test_cancelled_sender_does_not_fail_its_batch(mock_clock: MockClock) -> None:
    server = Server()
    await server.call_all([1, 2, 3], impatient=2)
    assert server.results == {1: 2, 3: 6}


async def test_batch_that_outlasts_its_deadline_is_not_repeated_by_callers_without_time(
    autojump_clock: MockClock,
) -> None:
    sizes = []

    async def send(numbers: Sequence[int]) -> Sequence[int]:
        sizes.append(len(numbers))
        await trio.Event().wait()
        return numbers

    batcher = Batcher(send)

    async def call(number: int) -> None:
        with suppress(LocalError), trio.move_on_after(10 + number / 100):
            await batcher.call(number)

    async with trio.open_nursery() as nursery:
        for number in range(9):
            nursery.start_soon(call, number)
            await wait_all_tasks_blocked()
    assert sizes == [1, 8]


async def test_executor_returns_large_results_only_one_at_a_time() -> None:
    result = api.LegCallResult(output=bytes(100))
    source = Mock(simulate_legs=AsyncMock(return_value=result))
    legs = (api.LegCall(api.CallObject()),)
    assert await serve_simulations(source, 100, api.LegCallsParams((legs,))) == [result]
    assert await serve_simulations(source, 400, api.LegCallsParams((legs, legs))) == [result, result]
    with pytest.raises(RpcError):
        await serve_simulations(source, 399, api.LegCallsParams((legs, legs)))
