"""What users' reads may cost a real geth (A39)."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from sequencer.api.errors import RpcError
from sequencer.api.ethereum_traces import TraceOptions
from sequencer.node.http.cpu_budget import CURRENT_METER, Meter
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.eth.sources.geth.traces import trace
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.execution_api import OpenClient
from tests.support.geth import needs_geth
from tests.support.geth_client import run_geth

pytestmark = [pytest.mark.release, needs_geth]

LOOP = "0x5b5f56"
CALL_WITH_A_MEGABYTE_FOREVER = "0x5b5f5f621000005f335afa505f56"


async def test_A39_caller_pays_for_a_failed_call_and_cannot_run_scripts_or_fill_geths_memory(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "geth") as client:
        await client.ask(OpenClient())
        port = client.port
        budget = Mock(wait=AsyncMock(), get_thread_lock=lambda meter: trio.Lock())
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
