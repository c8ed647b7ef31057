"""Calls that share a request do not notice each other, on trio and on asyncio."""

import asyncio
import math

import anyio
import pytest
from trio.testing import MockClock

from sequencer.api.errors import ErrorCode
from sequencer.sdk.errors import ClientError, ResponseError, UnreachableError
from sequencer.sdk.sending import call_groups
from sequencer.sdk.sending.background import BackgroundTasks
from sequencer.sdk.sending.call_groups import CallQueue, GroupLimit

on_both_loops = pytest.mark.parametrize("backend", ["trio", "asyncio"])


class Node:
    """Negates numbers once `may_answer` is set, and refuses a request with a number above 99 as too large."""

    def __init__(self) -> None:
        self.requests: list[list[int]] = []
        self.open_requests = 0
        self.answers: dict[int, int | ClientError] = {}
        self.may_answer = anyio.Event()
        self.tasks = BackgroundTasks()
        self._queue = CallQueue(self._answer, tasks=self.tasks, limit=GroupLimit(is_read=False), max_requests=2)

    async def call(self, number: int) -> None:
        try:
            self.answers[number] = await self._queue.call(number)
        except ClientError as error:
            self.answers[number] = error

    async def _answer(self, numbers: list[int]) -> list[int]:
        self.requests.append(numbers)
        if max(numbers) > 99:
            raise ResponseError(ErrorCode.INVALID_REQUEST, "too large", {"limit": "max_body_bytes"})
        self.open_requests += 1
        try:
            await self.may_answer.wait()
        finally:
            self.open_requests -= 1
        return [-number for number in numbers]


async def test_calls_in_turn_wait_for_no_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_groups, "GATHER_SECONDS", math.inf)
    node = Node()
    node.may_answer.set()
    for number in (1, 2):
        await node.call(number)
    assert node.requests == [[1], [2]]


async def test_later_calls_gather_but_do_not_wait_for_a_stuck_request(autojump_clock: MockClock) -> None:
    node = Node()
    async with anyio.create_task_group() as callers:
        for number in (1, 2, 3):
            callers.start_soon(node.call, number)
            await anyio.wait_all_tasks_blocked()
        await anyio.sleep(1)
        assert node.requests == [[1], [2, 3]]
        callers.cancel_scope.cancel()
    await anyio.wait_all_tasks_blocked()
    assert node.open_requests == 0


def test_cancelling_the_first_asyncio_task_of_a_group_leaves_its_request_running() -> None:
    async def main() -> None:
        node = Node()
        first, second = (asyncio.create_task(node.call(number)) for number in (1, 2))
        await anyio.wait_all_tasks_blocked()
        first.cancel()
        await asyncio.wait([first])
        node.may_answer.set()
        await second
        assert (node.requests, node.answers) == ([[1, 2]], {2: -2})

    asyncio.run(main())


@on_both_loops
def test_only_the_oversized_call_of_a_group_fails(backend: str) -> None:
    async def main() -> None:
        node = Node()
        node.may_answer.set()
        async with anyio.create_task_group() as callers:
            for number in (1, 2, 100, 3, 4):
                callers.start_soon(node.call, number)
        assert isinstance(node.answers.pop(100), ResponseError)
        assert node.answers == {1: -1, 2: -2, 3: -3, 4: -4}

    anyio.run(main, backend=backend)


@on_both_loops
def test_closing_gives_each_call_of_a_group_an_error_of_its_own(backend: str) -> None:
    async def main() -> None:
        node = Node()
        async with anyio.create_task_group() as callers:
            for number in (1, 2):
                callers.start_soon(node.call, number)
            await anyio.wait_all_tasks_blocked()
            await node.tasks.aclose()
        assert list(map(type, node.answers.values())) == [UnreachableError] * 2
        assert node.answers[1] is not node.answers[2]

    anyio.run(main, backend=backend)
