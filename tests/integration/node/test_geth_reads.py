"""What users' reads get from a real geth, and what they may cost it (A37, A39)."""

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from sequencer.api.errors import RpcError
from sequencer.api.ethereum_traces import TraceOptions
from sequencer.node.extensions.execution_clients.client_process import PID_FILE
from sequencer.node.http.cpu_budget import CURRENT_METER, Meter, ThreadLock
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.eth.sources.geth.traces import trace
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.execution_api import ClientBlock, CommitBlock, OpenClient
from tests.support.core.geth_rollup import Executor, Network, make
from tests.support.geth import needs_geth
from tests.support.geth_client import Client, run_geth

pytestmark = [pytest.mark.release, needs_geth]

LOOP = "0x5b5f56"
CALL_WITH_A_MEGABYTE_FOREVER = "0x5b5f5f621000005f335afa505f56"


async def test_A39_caller_pays_for_a_failed_call_and_cannot_run_scripts_or_fill_geths_memory(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "geth") as client:
        await client.ask(OpenClient())
        port = client.port
        budget = Mock(wait=AsyncMock(), get_thread_lock=lambda meter: ThreadLock())
        token = CURRENT_METER.set(Meter(budget, "192.0.2.1"))
        with pytest.raises(RpcError, match="out of gas"):
            await port.call("eth_call", [{"input": LOOP, "gas": hex(50_000_000)}, "latest"])
        CURRENT_METER.reset(token)
        budget.wait.assert_awaited()
        meter, seconds = budget.charge.call_args.args
        assert (meter.client, seconds > 0) == ("192.0.2.1", True)

        async def send(options: dict[str, Any]) -> Any:
            call = {"input": CALL_WITH_A_MEGABYTE_FOREVER, "gas": hex(8_000_000)}
            return await port.call("debug_traceCall", [call, "latest", options])

        with pytest.raises(DecodeError, match="must be one of callTracer"):
            await trace(send, TraceOptions("{fault: function () {}, result: function () {}}"), RpcLimits())
        with pytest.raises(RpcError, match="max_trace_bytes"):
            await trace(send, TraceOptions("callTracer"), RpcLimits())


async def commit_payments(client: Client, count: int) -> None:
    """Commit blocks with one payment each."""
    network = Network(Executor(client.perform))
    head = await client.ask(OpenClient())
    for nonce in range(head.number, head.number + count):
        bundle = network.plain(make(nonce=nonce)).bundle
        head = await client.ask(CommitBlock(ClientBlock(nonce + 1, head.hash, 2 * 10**9 + nonce, b"", (bundle,))))


async def test_A37_geth_that_has_lost_blocks_unnoticed_gives_neither_results_nor_its_own_errors(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "geth") as client:
        await commit_payments(client, 3)
        await client.geth.rpc.call("debug_setHead", ["0x1"])
        for method, params in (("eth_getBlockReceipts", ["0x3"]), ("eth_call", [{}, "0x3"])):
            with pytest.raises(RpcError) as raised:
                await client.port.call(method, list(params))
            assert raised.value.data == {"reason": "behind"}
        await client.ask(OpenClient())
        assert await client.port.call("eth_blockNumber", []) == "0x3"


async def wait_for_old_state(client: Client) -> None:
    """Check the state and the trace of an early block, once geth has indexed its history in the background."""
    nonce = None
    while nonce is None:
        with suppress(RpcError):
            nonce = await client.port.call("eth_getTransactionCount", [make().sender, "0x1"])
    assert nonce == "0x1"
    (traced,) = await client.port.call("debug_traceBlockByNumber", ["0x2", {"tracer": "callTracer"}])
    assert traced["result"]["type"] == "CALL"


async def test_archive_serves_old_states_and_traces_also_after_a_crash(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "geth", is_archive=True) as client:
        await commit_payments(client, 140)
        await wait_for_old_state(client)
        os.kill(int((client.path / PID_FILE).read_text()), signal.SIGKILL)
        await client.perform_patiently(OpenClient())
        await wait_for_old_state(client)


async def test_geth_without_an_old_state_names_the_setting_and_serves_it_after_the_change(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "geth") as client:
        await commit_payments(client, 140)
        with pytest.raises(RpcError, match=r"storage\.archive"):
            await client.port.call("eth_getTransactionCount", [make().sender, "0x1"])
    async with run_geth(tmp_path / "geth", is_archive=True) as client:
        await client.perform_patiently(OpenClient())
        await wait_for_old_state(client)
