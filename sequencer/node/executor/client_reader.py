"""Read from an executor's execution client as of its last final block (A39).

The client also holds tentative blocks, whose bundles may still abort. Block parameters are therefore replaced by the
numbers of final blocks, and anything that a lookup by hash finds in a later block is withheld.
"""

from __future__ import annotations

from typing import Any

import trio

from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.ethereum import read_quantity
from sequencer.node.executor.geth import Geth, convert_error
from sequencer.node.http.cpu_budget import without_cpu_waits
from sequencer.node.rpc.backend import UnavailableError
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import DecodeError
from sequencer.replica.replica import Replica
from sequencer.sdk.errors import ResponseError, UnreachableError

READ_METHODS = frozenset(
    "eth_" + name
    for name in (
        *("chainId", "call", "estimateGas", "getBalance", "getCode", "getStorageAt", "getTransactionCount", "getProof"),
        *("getBlockByNumber", "getBlockByHash", "getBlockReceipts", "getTransactionByHash", "getTransactionReceipt"),
        *("getLogs", "feeHistory"),
    )
)
CATCH_UP_SECONDS = 5.0
"""How long a read waits for the client to reach the last committed block."""
POLL_SECONDS = 0.02
MAX_LOG_BLOCKS = 10_000
MAX_CONCURRENT_READS = 4
"""Reads must leave connections to the client free for the execution of blocks."""
_BLOCK_PARAMETERS = {
    **dict.fromkeys(("eth_getBlockByNumber", "eth_getBlockReceipts"), 0),
    **dict.fromkeys(("eth_call", "eth_estimateGas", "eth_feeHistory"), 1),
    **dict.fromkeys(("eth_getBalance", "eth_getCode", "eth_getTransactionCount"), 1),
    **dict.fromkeys(("eth_getStorageAt", "eth_getProof"), 2),
}
"""The position of each method's block parameter."""
_LATEST = (None, "latest", "safe", "finalized", "pending")


class ClientReader:
    """Serves the methods in `READ_METHODS`."""

    def __init__(self, rollup: Rollup, replica: Replica, client: Geth) -> None:
        self._rollup = rollup
        self._replica = replica
        self._client = client
        self._slots = trio.Semaphore(MAX_CONCURRENT_READS)

    async def get_final_number(self) -> int:
        """Return the client's last final block once it includes all commits so far, or raise `UnavailableError`."""
        engine, session = self._replica.engine, self._replica.client
        assert session is not None
        if (alarm := self._replica.get_alarm()) is not None:
            raise UnavailableError(f"this node has raised an alarm and serves no data; use another node: {alarm}")
        head: int | None = None
        with trio.move_on_after(CATCH_UP_SECONDS):
            while not engine.is_frozen(self._rollup.id):
                head = session.sealed_number if head is None else head
                if (final := session.final_number) is not None and final >= head:
                    return final
                await trio.sleep(POLL_SECONDS)
            raise UnavailableError(f"{self._rollup.name} is frozen on this executor; seq_status tells why (A12)")
        raise UnavailableError("the execution client is catching up; retry later, or see /health")

    async def read(self, method: str, params: list[Any]) -> Any:
        """Return the client's result, or raise `RpcError`, `DecodeError` or `UnavailableError`."""
        final = await self.get_final_number()
        try:
            with without_cpu_waits():
                async with self._slots:
                    result = await self._read(method, params, final)
        except UnreachableError:
            raise UnavailableError("the execution client does not respond; retry later") from None
        except ResponseError as error:
            raise convert_error(error) from None
        return result

    async def _read(self, method: str, params: list[Any], final: int) -> Any:
        if method == "eth_getLogs":
            return await self._get_logs(params, final)
        if method in ("eth_call", "eth_estimateGas"):
            params = _limit_call(params, self._client.gas_limit)
        if (position := _BLOCK_PARAMETERS.get(method)) is None:
            found = await self._client.call(method, params)
            number = found and found.get("number" if method == "eth_getBlockByHash" else "blockNumber")
            return found if number and int(number, 16) <= final else None
        if len(params) < position:
            raise DecodeError("$", f"must have at least {position} parameters")
        number = await self._resolve(params[position] if position < len(params) else None, final, f"$[{position}]")
        if number <= final:
            return await self._client.call(method, [*params[:position], hex(number), *params[position + 1 :]])
        if position == 0:
            return None
        raise RpcError(ErrorCode.SERVER_ERROR, "header not found")

    async def _resolve(self, block: object, final: int, path: str) -> int:
        """Return the number that a block parameter (EIP-1898) stands for. An unknown hash counts as a future block."""
        if isinstance(block, dict):
            block = block.get("blockHash") or block.get("blockNumber")
        if block in _LATEST:
            return final
        if block == "earliest":
            return 0
        if isinstance(block, str) and len(block) == 66:
            found = await self._client.call("eth_getBlockByHash", [block, False])
            return final + 1 if found is None else int(found["number"], 16)
        return read_quantity(block, path)

    async def _get_logs(self, params: list[Any], final: int) -> Any:
        if len(params) != 1 or not isinstance(query := params[0], dict):
            raise DecodeError("$", "must be one filter object")
        first = await self._resolve(query.get("blockHash") or query.get("fromBlock"), final, "$[0].fromBlock")
        last = min(final, await self._resolve(query.get("blockHash") or query.get("toBlock"), final, "$[0].toBlock"))
        if last - first >= MAX_LOG_BLOCKS:
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, f"the range exceeds {MAX_LOG_BLOCKS} blocks; split the query")
        pinned = {name: query[name] for name in ("address", "topics") if name in query}
        pinned |= {"fromBlock": hex(first), "toBlock": hex(last)}
        return await self._client.call("eth_getLogs", [pinned]) if first <= last else []


def _limit_call(params: list[Any], gas_limit: int) -> list[Any]:
    """Cap a call's gas, which anvil does not do, and refuse block overrides.

    An override could raise the default gas limit, or choose a number at which BLOCKHASH reaches tentative blocks.
    """
    if not params or not isinstance(call := params[0], dict):
        raise DecodeError("$[0]", "must be a transaction object")
    if any(each is not None for each in params[3:]):
        raise DecodeError("$[3]", "block overrides are not supported on external rollups; omit them")
    limits = {
        name: hex(min(read_quantity(call[name], f"$[0].{name}"), gas_limit))
        for name in ("gas", "gasLimit")
        if call.get(name) is not None
    }
    return [call | limits, *params[1:3]]
