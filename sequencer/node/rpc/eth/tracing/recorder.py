"""Record the traces of one request within its size limit. `debug_traces` and `parity_traces` give them their form.

The engine returns a trace as JSON, which can have megabytes. It is passed on as `Raw` and never parsed as a whole.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

import msgspec
from msgspec import Raw

from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.ethereum import BlockId
from sequencer.node.rpc.eth.chain import Chain, make_error, make_missing_state_error
from sequencer.node.rpc.eth.scheduling import run_sliced
from sequencer.node.rpc.eth.simulation.calls import CallState
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.vm.evm.execution import Execution, Tracer
from sequencer.vm.evm.replay import Replay

UNDONE = "bundle aborted"
"""The error of a transaction's outermost call if that call succeeded and was then undone."""
NOT_RUN = "transaction did not run, because its bundle had already aborted"


class TransactionTrace(NamedTuple):
    """The trace of a transaction in a block."""

    block: EvmBlock
    position: int
    json: bytes | None
    """None if the transaction did not run."""
    is_undone: bool
    """Whether it succeeded, but its bundle aborted."""

    @property
    def hash(self) -> str:
        return to_hex(self.block.transactions[self.position].hash)


class Recorder:
    """Runs tracers until their traces together exceed `rpc.limits.max_trace_bytes`."""

    def __init__(self, chain: Chain) -> None:
        self._chain = chain
        self._bytes_left = chain.limits.max_trace_bytes

    def count(self, size: int) -> None:
        """Count bytes towards the limit, and raise `RpcError` if they exceed it."""
        self._bytes_left -= size
        if self._bytes_left < 0:
            raise _make_size_error()

    async def trace_call(self, state: CallState, transaction: Transaction, tracer: Tracer) -> Execution:
        """Apply a checked transaction to the state, and return its result with the trace."""
        with _report_size():
            execution = await state.run(transaction, self._limit(tracer))
        self.count(len(execution.trace))
        return execution

    async def trace_block(self, block: EvmBlock, tracer: Tracer, only: int | None = None) -> list[TransactionTrace]:
        """Return the traces of a block's transactions, or `only` that of the one at this index."""
        if not block.transactions:
            return []
        number = block.header.number
        if (inputs := await self._chain.backend.read_inputs(self._chain.rollup.id, number)) is None:
            raise make_missing_state_error(number - 1, self._chain.genesis)
        replay, traces = Replay(self._chain.make_vm(await self._chain.get_state(number - 1)), block, inputs), []
        for _ in range(only or 0):
            await run_sliced(replay.run_next())
        for index in range(len(block.transactions)) if only is None else (only,):
            with _report_size():
                execution = await run_sliced(replay.run_next(self._limit(tracer)))
            self.count(len(execution.trace) if execution else 0)
            is_undone = execution is not None and execution.error is None and not block.transactions[index].is_success
            traces.append(TransactionTrace(block, index, execution.trace if execution else None, is_undone))
        return traces

    async def trace_transaction(self, digest: bytes, tracer: Tracer) -> TransactionTrace | None:
        """Return the trace of a transaction, or None if it is in no block."""
        await self._chain.backend.wait_until_stored()
        block = await self._chain.find_block(digest)
        if block is None or (index := block.find_transaction(digest)) is None:
            return None
        return (await self.trace_block(block, tracer, index))[0]

    def _limit(self, tracer: Tracer) -> Tracer:
        return tracer._replace(max_bytes=min(tracer.max_bytes, self._bytes_left))


async def require_block(chain: Chain, block: BlockId) -> EvmBlock:
    """Return a block, or raise `RpcError`."""
    if (found := await chain.get_block(block)) is None:
        raise make_error(f"block {to_hex(block) if isinstance(block, bytes) else f'#{block}'} not found")
    return found


def encode(value: object) -> Raw:
    """Return the JSON of a value that may contain `Raw` parts. It must not contain `bytes`."""
    return Raw(msgspec.json.encode(value))


def split_object(json: bytes | Raw) -> dict[str, Raw]:
    """Return the members of a JSON object without parsing their values."""
    return msgspec.json.decode(json, type=dict[str, Raw])


def split_array(json: bytes | Raw) -> list[Raw]:
    """Return the elements of a JSON array without parsing them."""
    return msgspec.json.decode(json, type=list[Raw])


def set_members(json: bytes | Raw, members: Mapping[str, object]) -> Raw:
    """Return a JSON object with these members added or replaced."""
    return encode({**split_object(json), **members})


@contextmanager
def _report_size() -> Iterator[None]:
    try:
        yield
    except LocalError as error:
        if error.check != "trace.size":
            raise
        raise _make_size_error() from None


def _make_size_error() -> RpcError:
    remedy = "trace fewer transactions, use the callTracer, or set disableStack and disableStorage"
    message = f"the trace is too large (rpc.limits.max_trace_bytes); {remedy}"
    return RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "max_trace_bytes"})
