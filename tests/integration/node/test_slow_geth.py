"""geth's own limit on the time of a call, with the real program (A37)."""

from pathlib import Path

import psutil
import pytest
import trio

from sequencer.node.extensions.execution_clients.client_process import PID_FILE
from sequencer.node.extensions.execution_clients.geth import connection
from sequencer.node.extensions.execution_clients.geth import process as geth_process
from sequencer.node.extensions.execution_clients.geth.connection import TIMEOUT_SETTING
from sequencer.protocol.host import execution_api as api
from sequencer.sdk.errors import UnreachableError
from tests.support.core.evm import sign
from tests.support.core.geth_rollup import Network, make
from tests.support.geth import needs_geth
from tests.support.geth_client import Client, run_geth
from tests.support.repository import ROOT

pytestmark = [pytest.mark.release, needs_geth]

ENDLESS_LOOP = bytes.fromhex("5b5a5f5260205f20505f56")
"""EVM code that hashes until its gas runs out."""
ENDLESS_CALL = [{"input": ENDLESS_LOOP, "gas": hex(2**60)}, "latest"]
GAS_PER_SECOND = 35_000_000


async def is_executing(client: Client) -> bool:
    return "core/vm.(*EVM).Run(" in await client.geth.rpc.call("debug_stacks", [])


async def commit_full_block(client: Client, pause_seconds: float) -> api.ExecutionCallResult | None:
    """Have the executor commit a full block, and suspend geth for some time once that has begun to build it."""
    opened = client.adapter.open_block
    assert opened is not None
    calls = [sign(make(nonce=nonce, to=b"", data=ENDLESS_LOOP, gas=3_900_000)) for nonce in range(17)]
    bundles = tuple(Network().plain(call).bundle for call in calls)
    block = api.ClientBlock(opened.number, opened.parent_hash, opened.parent_timestamp + 1, b"", bundles)
    geth = psutil.Process(int((client.path / PID_FILE).read_text()))

    async def pause() -> None:
        while not await is_executing(client):
            pass
        geth.suspend()
        try:
            with trio.move_on_after(pause_seconds):  # geth's limit runs on the real clock.
                await trio.sleep_forever()
        finally:
            geth.resume()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(pause)
        return await client.perform(api.CommitBlock(block))


async def test_A37_block_that_outlasts_the_default_limit_of_geth_is_committed_in_an_old_home(tmp_path: Path) -> None:
    path = tmp_path / "geth"
    async with run_geth(path, gas_per_second=GAS_PER_SECOND) as client:
        await client.ask(api.OpenClient())
    (path / "config.toml").write_text('[Node.P2P]\nListenAddr = ""\n')  # This is the file of 0.8.0.
    async with run_geth(path, gas_per_second=GAS_PER_SECOND) as client:
        await client.ask(api.OpenClient())
        assert isinstance(await commit_full_block(client, 32), api.ClientHead)
        assert len(client.get_payload(1).transactions) == 17


@pytest.fixture
def short_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let geth end every call after 3 s."""
    monkeypatch.setattr(connection, "DEFAULT_WRITE_TIMEOUT_SECONDS", 3)
    monkeypatch.setattr(
        geth_process, "CONFIG", geth_process.CONFIG.replace(TIMEOUT_SETTING, f"WriteTimeout = {3 * 10**9}")
    )


@pytest.mark.usefixtures("short_limit")
async def test_A37_setting_is_named_if_a_stalled_geth_closes_the_connection(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "geth", gas_per_second=GAS_PER_SECOND) as client:
        await client.ask(api.OpenClient())
        result = await commit_full_block(client, 4)
    assert isinstance(result, api.ExecutionCallError)
    assert TIMEOUT_SETTING in result.message


@pytest.mark.usefixtures("short_limit")
async def test_A37_setting_of_the_guide_is_named_if_a_busy_geth_answers_with_a_timeout(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "geth") as client:
        await client.ask(api.OpenClient())
        with pytest.raises(UnreachableError, match=TIMEOUT_SETTING):
            await client.geth.rpc.call("eth_call", ENDLESS_CALL)
    assert TIMEOUT_SETTING in (ROOT / "docs/guides/geth.md").read_text()


async def test_call_of_a_user_ends_in_geth_when_the_node_abandons_it(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "geth") as client:
        await client.ask(api.OpenClient())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.geth.read, [("eth_call", ENDLESS_CALL)])
            while not await is_executing(client):
                pass
            nursery.cancel_scope.cancel()
        with trio.fail_after(60):
            while await is_executing(client):
                pass
