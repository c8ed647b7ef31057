"""The execution API in terms of anvil's own methods (A37).

Anvil keeps its chain in memory. After any failure the adapter therefore stops it, and the next `exec_open` starts a new
one at the genesis block, from which the executor replays the committed blocks.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import trio

from sequencer.api import execution as api
from sequencer.api.encoding import from_json, read_hex, to_hex, to_json
from sequencer.api.errors import ErrorCode
from sequencer.node.executor.adapter.process import run_anvil
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.transport import Endpoint, Params, RpcCaller

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

_REJECTION_CODES = (-32003, -32602)
"""Anvil's codes for a transaction that is invalid in the current state, and for one that it cannot decode."""


@dataclass
class _Chain:
    """A running anvil."""

    endpoint: Endpoint
    scope: trio.CancelScope
    genesis: dict[str, Any]
    final_number: int = 0
    hashes: list[bytes] = field(default_factory=list)
    """The hashes of the last final block and of the tentative blocks above it."""

    async def call(self, method: str, *parameters: object) -> Any:
        return await self.endpoint.call(method, list(parameters))

    def get_hash(self, number: int) -> bytes | None:
        return self.hashes[number - self.final_number] if 0 <= number - self.final_number < len(self.hashes) else None

    async def discard_above(self, number: int) -> None:
        # Unlike `evm_snapshot`, a rollback does not keep a copy of the state for every block that stays.
        if depth := len(self.hashes) - 1 - (number - self.final_number):
            await self.call("anvil_rollback", depth)
            del self.hashes[-depth:]


class AnvilAdapter(RpcCaller):
    """Takes the same calls as an `Endpoint` that leads to an adapter, and raises the same errors."""

    def __init__(self, nursery: trio.Nursery) -> None:
        """Anvil runs in `nursery` from the first `exec_open` until `aclose`."""
        self._nursery = nursery
        self._chain: _Chain | None = None
        self._lock = trio.Lock()

    async def aclose(self) -> None:
        self._stop()
        await trio.lowlevel.checkpoint()

    def _stop(self) -> None:
        if self._chain is not None:
            self._chain.scope.cancel()
            self._chain = None

    async def call(self, method: str, parameters: Params, path: str = "") -> Any:
        if method in api.READ_METHODS:
            return await self._get_chain().endpoint.call(method, parameters)
        try:
            async with self._lock:
                return to_json(await self._dispatch(method, to_json(parameters)))
        except DecodeError as error:
            raise ResponseError(ErrorCode.INVALID_PARAMS, str(error), {}) from None
        except LocalError as error:
            raise ResponseError(ErrorCode.UNAVAILABLE, str(error), {}) from None

    async def _dispatch(self, method: str, parameters: object) -> object:
        match method:
            case api.OPEN:
                return await self._open(*from_json(parameters, tuple[api.OpenParams]))
            case api.EXECUTE:
                return await self._execute(*from_json(parameters, tuple[api.ExecuteParams]))
            case api.FINALIZE:
                return self._finalize(*from_json(parameters, tuple[api.BlockId]))
        raise ResponseError(ErrorCode.METHOD_NOT_FOUND, f"unknown method {method[:64]!r}", {})

    def _get_chain(self) -> _Chain:
        if self._chain is None:
            raise ResponseError(ErrorCode.UNAVAILABLE, f"anvil is not running; call {api.OPEN}", {})
        return self._chain

    @asynccontextmanager
    async def _modify(self) -> AsyncIterator[_Chain]:
        """Stop anvil if the enclosed calls fail or are cancelled, because its state is then unknown."""
        chain = self._get_chain()
        try:
            yield chain
        except BaseException as error:
            self._stop()
            if isinstance(error, KeyError | TypeError | ValueError):
                raise UnreachableError(f"anvil sent an unexpected response: {error!r}") from error
            raise

    async def _open(self, params: api.OpenParams) -> api.BlockId:
        if self._chain is not None and self._chain.genesis != params.genesis:
            raise DecodeError("$[0].genesis", "differs from that of the running chain; use one adapter per executor")
        if self._chain is None:
            await self._nursery.start(self._run, params.genesis)
        async with self._modify() as chain:
            # This call also detects an anvil that hangs.
            block = await chain.call("eth_getBlockByNumber", hex(chain.final_number), False)
            chain.hashes[:1] = [read_hex(block["hash"], "hash")]
            await chain.discard_above(chain.final_number)
            return api.BlockId(chain.final_number, chain.hashes[0])

    async def _run(self, genesis: dict[str, Any], task_status: TaskStatus[None]) -> None:
        chain: _Chain | None = None
        try:
            async with trio.open_nursery() as nursery:
                url = await nursery.start(run_anvil, genesis)
                chain = self._chain = _Chain(Endpoint(url), nursery.cancel_scope, genesis)
                task_status.started()
        except* (LocalError, OSError) as errors:
            raise LocalError(str(errors.exceptions[0])) from None
        finally:
            if chain is not None:
                if self._chain is chain:
                    self._chain = None
                with trio.CancelScope(shield=True):
                    await chain.endpoint.aclose()

    async def _execute(self, params: api.ExecuteParams) -> api.Built | api.Invalid:
        parent = self._get_chain().get_hash(params.number - 1)
        if parent is None or (params.number > 1 and parent != params.parent_hash):
            raise DecodeError("$[0].parentHash", "is neither the last final block nor a tentative one")
        async with self._modify() as chain:
            await chain.discard_above(params.number - 1)
            result = await _build_block(chain, params.timestamp, params.transactions)
            if isinstance(result, api.Invalid):
                await chain.discard_above(params.number - 1)
                await chain.call("anvil_dropAllTransactions")
            return result

    def _finalize(self, block: api.BlockId) -> api.BlockId:
        chain = self._get_chain()
        if chain.get_hash(block.number) != block.hash:
            raise DecodeError("$[0].hash", "is neither the last final block nor a tentative one")
        del chain.hashes[: block.number - chain.final_number]
        chain.final_number = block.number
        return block


async def _build_block(chain: _Chain, timestamp: int, transactions: Sequence[bytes]) -> api.Built | api.Invalid:
    for index, raw in enumerate(transactions):
        try:
            await chain.call("eth_sendRawTransaction", raw)
        except ResponseError as error:
            if error.code not in _REJECTION_CODES:
                raise
            return api.Invalid(index, error.message)
    # Discarded blocks leave their trace in anvil's next base fee and clock, so both are set for every block.
    await chain.call("anvil_setNextBlockBaseFeePerGas", chain.genesis["baseFeePerGas"])
    await chain.call("evm_mine", timestamp)
    block = await chain.call("eth_getBlockByNumber", "latest", False)
    if read_hex(block["parentHash"], "parentHash") != chain.hashes[-1]:
        raise UnreachableError("anvil's chain was changed by another program")
    chain.hashes.append(read_hex(block["hash"], "hash"))
    results = []
    for index, raw in enumerate(transactions):
        transaction_hash = to_hex(keccak(raw))
        if block["transactions"][index : index + 1] != [transaction_hash]:
            return api.Invalid(index, "nonce too high, or insufficient funds after the preceding transactions")
        if (await chain.call("eth_getTransactionReceipt", transaction_hash))["status"] == "0x1":
            results.append(api.TransactionResult(True))
        else:
            # A trace has the revert data too, but a transaction can make its trace exceed any response limit.
            output = await chain.call("ots_getTransactionError", transaction_hash)
            results.append(api.TransactionResult(False, read_hex(output or "0x", "output")))
    return api.Built(chain.hashes[-1], read_hex(block["stateRoot"], "stateRoot"), tuple(results))
