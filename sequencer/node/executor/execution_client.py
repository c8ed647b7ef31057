"""Perform the replica's calls to its execution client through the execution API (A37)."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api import execution as api
from sequencer.api.encoding import from_json
from sequencer.protocol.errors import DecodeError, SequencerError
from sequencer.protocol.ethereum.block import MAX_REVERT_DATA_BYTES
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.host.execution_api import (
    BlockResult,
    BuiltBlock,
    ExecuteBlock,
    ExecutionCall,
    ExecutionCallError,
    ExecutionCallResult,
    FinalBlock,
    FinalizeBlock,
    InvalidTransaction,
    OpenExecutionClient,
)
from sequencer.sdk.transport import RpcCaller

CALL_TIMEOUT_SECONDS = 30
PROBE_SECONDS = 1.0
"""An idle client is checked this often, so that it is rebuilt before the next bundle needs it."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 0.05, 2.0
MAX_MESSAGE_CHARACTERS = 512


class ExecutionClient:
    """Makes one call at a time, and turns every failure into a `ExecutionCallError`."""

    def __init__(self, adapter: RpcCaller, genesis: dict[str, Any], log: FilteringBoundLogger) -> None:
        self.adapter = adapter
        self.session = 0
        """Increases before each `exec_open`. A read that spans a change may have seen a client without its state."""
        self._genesis = genesis
        self._log = log
        self._sender, self._calls = trio.open_memory_channel[ExecutionCall](
            math.inf
        )  # The replica sends one at a time.

    def submit(self, call: ExecutionCall) -> None:
        """Queue a call. Its result reaches the callback of `run`."""
        self._sender.send_nowait(call)

    async def run(self, respond: Callable[[ExecutionClientResponded], None]) -> None:
        """Run until cancelled."""
        delay, reported = 0.0, ""
        while True:
            call: ExecutionCall | None = None
            with trio.move_on_after(PROBE_SECONDS):
                call = await self._calls.receive()
            if isinstance(call, OpenExecutionClient):
                await trio.sleep(delay)
            result = await self._perform(call)
            if isinstance(result, ExecutionCallError):
                delay = min(max(2 * delay, MIN_RETRY_SECONDS), MAX_RETRY_SECONDS)
                if result.message != reported:
                    self._log.warning("execution_client_failed", reason=result.message)
                reported = result.message
            elif isinstance(call, OpenExecutionClient) and isinstance(result, FinalBlock):
                self._log.info("execution_client_opened", final_block=result.number)
            else:
                delay, reported = 0.0, ""
            if result is not None:
                respond(ExecutionClientResponded(call, result))

    async def _perform(self, call: ExecutionCall | None) -> ExecutionCallResult | None:
        with trio.move_on_after(CALL_TIMEOUT_SECONDS):
            try:
                return await self._call(call)
            except SequencerError as error:
                return ExecutionCallError(str(error)[:MAX_MESSAGE_CHARACTERS])
        return ExecutionCallError(f"no response within {CALL_TIMEOUT_SECONDS} s")

    async def _call(self, call: ExecutionCall | None) -> ExecutionCallResult | None:
        match call:
            case OpenExecutionClient():
                self.session += 1
                block = from_json(await self.adapter.call(api.OPEN, [api.OpenParams(self._genesis)]), api.BlockId)
                return FinalBlock(block.number, block.hash)
            case FinalizeBlock(number, block_hash):
                block = api.BlockId(number, block_hash)
                if from_json(await self.adapter.call(api.FINALIZE, [block]), api.BlockId) != block:
                    raise DecodeError(api.FINALIZE, "must return the finalized block")
                return FinalBlock(number, block_hash)
            case ExecuteBlock():
                return await self._execute(call)
        await self.adapter.call("eth_chainId", [])
        return None

    async def _execute(self, call: ExecuteBlock) -> BlockResult:
        parent = call.parent_hash if call.number > 1 else None
        params = api.ExecuteParams(call.number, call.timestamp, call.transactions, parent)
        response = await self.adapter.call(api.EXECUTE, [params])
        result: api.Built | api.Invalid = from_json(response, api.Built | api.Invalid)  # type: ignore[arg-type]
        if isinstance(result, api.Invalid):
            if result.index >= len(call.transactions):
                raise DecodeError("$.index", f"must be below {len(call.transactions)}")
            return InvalidTransaction(result.index, result.message[:MAX_MESSAGE_CHARACTERS])
        if len(result.results) != len(call.transactions):
            raise DecodeError("$.results", f"must have {len(call.transactions)} elements")
        for index, each in enumerate(result.results):
            if not each.success:
                return BuiltBlock(result.hash, result.state_root, index, each.revert_data[:MAX_REVERT_DATA_BYTES])
        return BuiltBlock(result.hash, result.state_root)
