"""An executor with a client that serves the execution protocol, or fails to (A58 to A60)."""

import json
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import psutil
import pytest
import trio
from msgspec import structs
from trio.testing import MockClock, wait_all_tasks_blocked

from sequencer.api import execution
from sequencer.node.extensions.execution_clients.client_process import PID_FILE
from sequencer.node.extensions.execution_clients.remote import connection
from sequencer.node.extensions.execution_clients.remote.adapter import ClientBlockRecord
from sequencer.node.extensions.execution_clients.remote.connection import RemoteClient
from sequencer.node.extensions.execution_clients.remote.process import RemoteProcess
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.errors import LocalError, StoreError
from sequencer.protocol.host import execution_api as api
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import UnreachableError
from sequencer.testing import ledger
from tests.support.remote_client import Executor, LocalClient, make_bundle
from tests.support.waiting import wait_until

OVERDRAFT = ledger.INITIAL_BALANCE + 1

RECORD = "balance of carol = 987654"


@pytest.fixture
def client() -> LocalClient:
    return LocalClient()


@pytest.fixture
def executor(tmp_path: Path, client: LocalClient) -> Iterator[Executor]:
    with closing(Executor(tmp_path / "blocks", client)) as opened:
        yield opened


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        ("yes", "execution_try"),
        ([], "has 0 results for 2 bundles"),
        ([None], "may end early only with a failure"),
        ([None] * 3, "has 3 results"),
        ([None, {"leg": 5, "code": "REVERT"}], "execution_try[1].leg"),
        ([None, {"leg": 0, "code": "disk full"}], "execution_try[1].code"),
        ([{"leg": 0, "code": "REVERT"}], "has had a YES, but now fails"),
    ],
)
async def test_A58_invalid_answer_is_reported_and_gives_no_verdict(
    executor: Executor, client: LocalClient, answer: object, problem: str
) -> None:
    client.answers[execution.TRY] = answer
    assert problem in await executor.get_error(api.TryBlock(await executor.make_block(1, 2), first=1))


@pytest.mark.parametrize("explanation", [{}, {"message": None}])
async def test_A59_failure_without_a_message_gives_a_verdict(
    executor: Executor, client: LocalClient, explanation: dict[str, None]
) -> None:
    client.answers[execution.TRY] = [{"leg": 0, "code": "REVERT", **explanation}]
    trial = await executor.perform(api.TryBlock(await executor.make_block(1), first=0))
    assert trial == api.Trial((api.Failure("REVERT", "legs[0]", "", ""),))


async def test_A58_lost_blocks_are_replayed_unless_the_client_computes_another_hash(
    executor: Executor, client: LocalClient
) -> None:
    await executor.commit(1)
    head = await executor.commit(2)
    block = await executor.make_block(3)
    client.ledger = ledger.Ledger()
    assert "is at block 0" in await executor.get_error(None)
    assert "is at block 0" in await executor.get_error(api.TryBlock(block, first=0))
    assert (await executor.get_head(api.OpenClient())).hash == head.hash
    assert client.ledger.get_balance("bob") == ledger.INITIAL_BALANCE + 3
    client.ledger = ledger.Ledger()
    client.ledger.balances["bob"] = 0
    for _ in range(2):
        assert "another genesis or is not deterministic" in await executor.get_error(api.OpenClient())


@pytest.mark.parametrize("loses_blocks", [False, True])
async def test_A58_interrupted_commit_runs_once_and_its_false_yes_is_remembered(
    executor: Executor, client: LocalClient, monkeypatch: pytest.MonkeyPatch, loses_blocks: bool
) -> None:
    with monkeypatch.context() as patches:
        patches.setattr(executor.store, "finish", Mock(side_effect=StoreError("crash")))
        with pytest.raises(StoreError):
            await executor.commit(1, OVERDRAFT)
    for _ in range(2):
        if loses_blocks:
            client.ledger = ledger.Ledger()
        head = await executor.get_head(api.OpenClient())
        assert (head.number, head.failed) == (1, make_bundle(OVERDRAFT).id)
        assert client.ledger.get_balance("bob") == ledger.INITIAL_BALANCE + 1


async def test_A58_new_executor_downloads_only_the_certified_blocks(executor: Executor, tmp_path: Path) -> None:
    async def forge(first: int, last: int) -> list[bytes]:
        newest, oldest = await executor.read_page(first, last)
        return [newest, encode(structs.replace(decode(oldest, ClientBlockRecord, "block"), time_ms=99))]

    await executor.commit(1)
    head = await executor.commit(2)
    fetch = api.FetchBlocks(head.number, head.hash)
    client = LocalClient()
    with closing(Executor(tmp_path / "other", client)) as newcomer:
        newcomer.sources["forger"] = forge
        assert "do not lead to the certified hash" in await newcomer.get_error(fetch)
        newcomer.sources["honest"] = executor.read_page
        assert (await newcomer.get_head(fetch)).hash == head.hash
    assert client.ledger.get_balance("bob") == ledger.INITIAL_BALANCE + 3


async def test_A58_source_that_supplies_one_block_at_a_time_loses_its_place_to_a_faster_one(
    executor: Executor, tmp_path: Path, mock_clock: MockClock
) -> None:
    requests: list[str] = []

    async def supply(name: str, seconds: float, first: int, last: int) -> list[bytes]:
        requests.append(name)
        mock_clock.jump(seconds)
        page = await executor.read_page(first, last)
        return list(page[:1])

    for amount in range(1, 6):
        head = await executor.commit(amount)
    with closing(Executor(tmp_path / "other", LocalClient())) as newcomer:
        newcomer.sources["slow"] = partial(supply, "slow", 50)
        newcomer.sources["fast"] = partial(supply, "fast", 1)
        assert (await newcomer.get_head(api.FetchBlocks(head.number, head.hash))).hash == head.hash
    assert sorted(requests) == ["fast"] * 4 + ["slow"]


@pytest.mark.parametrize(("seconds", "expected"), [(90, [3, 3, 2, 1]), (1_000, [3, 3, 3, 3])], ids=["slow", "endless"])
async def test_A58_source_whose_pages_outlast_the_timeout_gets_more_time_up_to_a_limit(
    executor: Executor, tmp_path: Path, mock_clock: MockClock, seconds: float, expected: list[int]
) -> None:
    requests: list[int] = []

    async def supply(first: int, last: int) -> list[bytes]:
        requests.append(last)
        mock_clock.jump(seconds)
        await wait_all_tasks_blocked()
        return list(await executor.read_page(last, last))

    for amount in range(1, 4):
        head = await executor.commit(amount)
    with closing(Executor(tmp_path / "other", LocalClient())) as newcomer:
        newcomer.sources["slow"] = supply
        await newcomer.perform(api.FetchBlocks(head.number, head.hash))
    assert requests == expected


async def test_A58_interrupted_download_requests_only_the_missing_blocks(executor: Executor, tmp_path: Path) -> None:
    requests: list[int] = []

    async def supply(first: int, last: int) -> list[bytes]:
        requests.append(last)
        if len(requests) == 3:
            raise UnreachableError("timed out")
        return list(await executor.read_page(last, last))

    for amount in range(1, 4):
        head = await executor.commit(amount)
    with closing(Executor(tmp_path / "other", LocalClient())) as newcomer:
        newcomer.sources["unreliable"] = supply
        await newcomer.get_error(api.FetchBlocks(head.number, head.hash))
        head = await executor.commit(4)
        assert (await newcomer.get_head(api.FetchBlocks(head.number, head.hash))).hash == head.hash
    assert requests == [3, 2, 1, 4, 1]


async def test_A58_idle_client_that_changes_its_hash_is_reported(executor: Executor, client: LocalClient) -> None:
    await executor.commit(1)
    assert await executor.perform(None) is None
    client.ledger.head = structs.replace(client.ledger.head, hash=bytes(32))
    assert "changed the hash" in await executor.get_error(None)


async def test_A58_error_of_a_client_is_reported_without_control_characters(
    executor: Executor, client: LocalClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client.ledger, "get_head", Mock(side_effect=LocalError("a\ud800\x1bb")))
    assert await executor.get_error(None) == "a  b"


async def test_A60_slow_commit_gets_more_time_with_each_attempt(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def answer_slowly(*arguments: object) -> str:
        await trio.sleep(3 * connection.TIMEOUT_SECONDS)
        return "done"

    monkeypatch.setattr(Endpoint, "call", answer_slowly)
    async with RemoteClient() as client:
        await client.connect("http://127.0.0.1:1", bytes)
        for _ in range(2):
            with pytest.raises(UnreachableError):
                await client.call(execution.COMMIT, [])
        assert await client.call(execution.COMMIT, []) == "done"


async def test_A60_client_that_hangs_is_reported_and_replaced_and_a_wrong_secret_is_named(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = RemoteClient()
    process = RemoteProcess(nursery, tmp_path / "client", ledger.COMMAND, client)
    with closing(Executor(tmp_path / "blocks", client, process)) as executor:
        await executor.commit(1)
        child = psutil.Process(int((process.directory / PID_FILE).read_text()))
        child.suspend()
        # The client's other threads can still answer until its main thread has received the signal.
        await wait_until(lambda: child.status() == psutil.STATUS_STOPPED)
        with monkeypatch.context() as patches:
            patches.setattr(connection, "TIMEOUT_SECONDS", 0.1)
            assert "execution_head got no answer" in await executor.get_error(None)
        assert (await executor.commit(2)).number == 2
        await client.connect(client.url, lambda: bytes(32))
        assert "executor.jwt_secret_file" in await executor.get_error(None)


async def test_A60_client_that_exits_at_its_start_has_its_output_in_a_file_and_not_in_the_status(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    client = RemoteClient()
    process = RemoteProcess(nursery, tmp_path / "client", "echo no such genesis", client)
    with closing(Executor(tmp_path / "blocks", client, process)) as executor:
        for _ in range(2):
            error = await executor.get_public_error(api.OpenClient())
            assert ("its output is in client/output.log" in error, "genesis" in error) == (True, False)
    assert "no such genesis" in (tmp_path / "client/output.log").read_text()


@pytest.mark.parametrize("answer", [{"error": {"code": -32000, "message": RECORD}}, {"result": {RECORD: 1}}])
async def test_A60_words_of_a_client_are_logged_but_not_public(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: dict[str, object]
) -> None:
    monkeypatch.setattr(Endpoint, "_exchange", AsyncMock(return_value=(200, json.dumps({"id": 1, **answer}).encode())))
    async with RemoteClient() as client:
        await client.connect("http://127.0.0.1:1", lambda: bytes(32))
        with closing(Executor(tmp_path / "blocks", client)) as executor:
            error = await executor.get_public_error(None)
    assert ("events.jsonl" in error, RECORD in error) == (True, False)
    assert RECORD in executor.client.failure or "result" in answer
