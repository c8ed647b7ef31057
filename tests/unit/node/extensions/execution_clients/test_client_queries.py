"""Users' queries see only final states, and verdicts do not wait for them (A60)."""

import shlex
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from sequencer.api import execution
from sequencer.api.errors import RpcError
from sequencer.node.extensions.execution_clients.remote.connection import MAX_QUERY_RESPONSE_BYTES, RemoteClient
from sequencer.node.extensions.execution_clients.remote.process import RemoteProcess
from sequencer.node.http import cpu_budget
from sequencer.node.rpc import client_queries
from sequencer.node.rpc.client_queries import ClientQueries
from sequencer.node.rpc.client_reads import ClientReads
from sequencer.protocol.host import execution_api as api
from sequencer.sdk.connection.transport import Params
from sequencer.sdk.errors import ResponseError
from sequencer.testing import ledger
from tests.support.remote_client import Executor, LocalClient

PROGRAM = """
from threading import Event
from sequencer.sdk.execution_server import serve
from sequencer.testing.ledger import Ledger
serve(Ledger(), {"query_hang": Event().wait, "query_text": lambda size: size * "a"})
"""


class QueriedClient(LocalClient):
    """Answers a query with the next of its `replacements`, or else with what Bob has gained."""

    def __init__(self) -> None:
        super().__init__()
        self.replacements: list[Callable[[], Awaitable[object]]] = []

    async def query(self, method: str, parameters: Params) -> Any:
        if method == execution.HEAD:
            return await self.call(method, parameters)
        if self.replacements:
            return await self.replacements.pop(0)()
        return self.ledger.get_balance("bob") - ledger.INITIAL_BALANCE


class Reads(ClientReads):
    """Compares the client with a log whose sealed blocks and undecided bundles the test sets."""

    sealed_number = 0

    def __init__(self, executor: Executor) -> None:
        self.state = Mock(height=1, latest=Mock(get_resolved_height=lambda rollup: 1))
        self.updates, received = trio.open_memory_channel[int](1)
        super().__init__(Mock(), executor.client, lambda: self.state, lambda seen: received.receive())


@pytest.fixture
def client() -> QueriedClient:
    return QueriedClient()


@pytest.fixture
def executor(tmp_path: Path, client: QueriedClient) -> Iterator[Executor]:
    with closing(Executor(tmp_path / "blocks", client)) as opened:
        yield opened


@pytest.fixture
def queries(executor: Executor, client: QueriedClient) -> ClientQueries:
    return ClientQueries(Reads(executor), client)


@pytest.mark.parametrize("is_error", [False, True])
async def test_A60_answer_that_overlaps_a_trial_is_discarded(
    executor: Executor, client: QueriedClient, queries: ClientQueries, is_error: bool
) -> None:
    block = await executor.make_block(5)

    async def read_during_trial() -> int:
        assert await executor.perform(api.TryBlock(block, 0)) == api.Trial((None,))
        if is_error:
            raise ResponseError(-32000, "bob has gained 5", {})
        return 5

    client.replacements.append(read_during_trial)
    assert (await queries.query("query_gain", [], 0)).result == 0


async def test_A60_client_that_has_lost_blocks_answers_only_after_the_whole_replay(
    executor: Executor, client: QueriedClient, queries: ClientQueries, nursery: trio.Nursery
) -> None:
    for amount in (1, 2, 4):
        await executor.commit(amount)
    client.ledger = ledger.Ledger()
    with pytest.raises(RpcError, match="replaying"):
        await queries.query("query_gain", [], 0)
    await executor.get_error(None)
    nursery.start_soon(executor.perform, api.OpenClient())
    assert (await queries.query("query_gain", [], 0)).result == 7


@pytest.mark.parametrize("event", ["answer", "bundle", "lag"])
async def test_A60_commit_waits_for_a_query_until_the_client_is_needed(
    executor: Executor, client: QueriedClient, nursery: trio.Nursery, event: str
) -> None:
    block = await executor.make_block(5)
    reads = Reads(executor)

    async def read_slowly() -> int:
        reads.sealed_number = 1
        nursery.start_soon(executor.perform, api.CommitBlock(block))
        await wait_all_tasks_blocked()
        if event == "answer":
            return 0
        if event == "bundle":
            reads.state.height += 1
        else:
            executor.client.commit_seconds = 1.0
        reads.updates.send_nowait(1)
        await executor.client.wait_for_block(1)
        return 0

    client.replacements.append(read_slowly)
    answer = await ClientQueries(reads, client).query("query_gain", [], 0)
    assert answer.result == (0 if event == "answer" else 5)
    await executor.client.wait_for_block(1)


async def test_A60_query_that_trials_keep_interrupting_is_told_so(
    executor: Executor, client: QueriedClient, queries: ClientQueries, mock_clock: MockClock
) -> None:
    block = await executor.make_block(5)

    async def read_during_trial() -> None:
        mock_clock.jump(1.1)
        await executor.perform(api.TryBlock(block, 0))

    client.replacements += [read_during_trial] * 2
    with pytest.raises(RpcError, match="faster query"):
        await queries.query("query_gain", [], 0)


async def test_A37_query_is_refused_while_the_client_lacks_a_sealed_block(
    executor: Executor, client: QueriedClient, autojump_clock: MockClock
) -> None:
    await executor.commit(1)
    reads = Reads(executor)
    reads.sealed_number = 2
    with pytest.raises(RpcError, match="replaying"):
        await ClientQueries(reads, client).query("query_gain", [], 0)


async def test_query_for_a_later_block_is_refused_until_that_is_committed(
    executor: Executor, queries: ClientQueries, autojump_clock: MockClock
) -> None:
    await executor.commit(1)
    with pytest.raises(RpcError, match="retry later"):
        await queries.query("query_gain", [], 2)
    await executor.commit(2)
    assert (await queries.query("query_gain", [], 2)).result == 3


async def test_caller_that_disconnects_pays_for_the_whole_query(
    executor: Executor,
    client: QueriedClient,
    queries: ClientQueries,
    monkeypatch: pytest.MonkeyPatch,
    autojump_clock: MockClock,
) -> None:
    await executor.commit(1)
    charge = AsyncMock()
    monkeypatch.setattr(cpu_budget, "charge_gradually", charge)
    monkeypatch.setattr(cpu_budget, "time", Mock(perf_counter=trio.current_time, thread_time=float))
    client.replacements.append(trio.Event().wait)
    with trio.move_on_after(0.1), pytest.raises(RpcError, match="has not answered"):
        await queries.query("query_gain", [], 0)
    charge.assert_awaited_once_with(pytest.approx(client_queries.QUERY_SECONDS, abs=0.01))


async def test_A60_hung_queries_are_bounded_and_stop_neither_trials_nor_commits(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    client = RemoteClient()
    process = RemoteProcess(nursery, tmp_path / "client", shlex.join([sys.executable, "-c", PROGRAM]), client)
    with closing(Executor(tmp_path / "blocks", client, process)) as executor:
        queries = ClientQueries(Reads(executor), client)
        block = await executor.make_block(1)
        with pytest.raises(RpcError, match="the answer exceeds"):
            await queries.query("query_text", [MAX_QUERY_RESPONSE_BYTES], 0)
        for _ in range(2):
            assert (await queries.query("query_text", [1], 0)).result == "a"
            with pytest.raises(RpcError, match="has not answered"):
                await queries.query("query_hang", [], 0)
        with pytest.raises(RpcError, match="still running"):
            await queries.query("query_hang", [], 0)
        assert await executor.perform(api.TryBlock(block, 0)) == api.Trial((None,))
        assert (await executor.get_head(api.CommitBlock(block))).number == 1
