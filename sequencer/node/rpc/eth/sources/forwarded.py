"""What the sources have in common that ask another server through Ethereum's JSON-RPC methods."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any

from sequencer.api import ethereum as api
from sequencer.api.errors import BytesDataError, ErrorCode, RpcError, SimulationCode
from sequencer.node.rpc.eth.logs import LogMatcher
from sequencer.node.rpc.eth.objects import Json
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.primitives import Digest
from sequencer.sdk.errors import ResponseError

MAX_BLOCKS_PER_POLL = 32
"""A filter that is further behind catches up over several polls."""
_BODY_FIELDS = ("size", "transactions", "uncles", "withdrawals")
_CODES = {code.value: code for code in (*ErrorCode, *SimulationCode)}


def convert_error(error: ResponseError) -> RpcError:
    """Return another server's error as this one's."""
    code = _CODES.get(error.code, ErrorCode.SERVER_ERROR)
    if isinstance(code, ErrorCode) and isinstance(data := error.data.get("data"), str) and data.startswith("0x"):
        return BytesDataError(code, error.message, api.read_data(data, "error.data"))
    return RpcError(code, error.message, error.data or None)


class ForwardedSource(ABC):
    """Implements most of `ChainSource` with `call`."""

    def __init__(self, rollup: Rollup) -> None:
        self.rollup = rollup

    @abstractmethod
    async def call(self, method: str, params: list[Any]) -> Any:
        """Return the server's result, or raise like a `ChainSource`."""

    async def get_head_number(self) -> int:
        return api.read_quantity(await self.call("eth_blockNumber", []), "result")

    async def read_headers(self, numbers: range) -> list[Json]:
        headers = []
        for number in numbers[:MAX_BLOCKS_PER_POLL]:
            if (block := await self.call("eth_getBlockByNumber", [hex(number), False])) is None:
                break
            headers.append({name: value for name, value in block.items() if name not in _BODY_FIELDS})
        return headers

    async def search_logs(self, matcher: LogMatcher, numbers: range) -> tuple[list[Json], int]:
        if not (numbers := numbers[:MAX_BLOCKS_PER_POLL]):
            return [], numbers.start
        criteria = api.LogCriteria(numbers[0], numbers[-1], None, matcher.criteria.address, matcher.criteria.topics)
        return await self.get_logs(criteria), numbers.stop

    async def get_logs(self, criteria: api.LogCriteria) -> list[Json]:
        bounds = {"fromBlock": criteria.from_block, "toBlock": criteria.to_block, "blockHash": criteria.block_hash}
        query: Json = {
            name: hex(each) if isinstance(each, int) else each for name, each in bounds.items() if each is not None
        }
        query["address"] = sorted(criteria.address or ())
        query["topics"] = [sorted(each) if each else None for each in criteria.topics or ()]
        return list(await self.call("eth_getLogs", [query]))

    async def get_receipt(self, digest: Digest) -> Json | None:
        receipt: Json | None = await self.call("eth_getTransactionReceipt", [digest])
        return receipt


def format_call(call: api.CallObject) -> Json:
    """Return the JSON of a call object of type 2, without its missing fields."""
    numbers = {
        "chainId": call.chain_id,
        "nonce": call.nonce,
        "gas": call.gas,
        "value": call.value,
        "maxFeePerGas": call.max_fee_per_gas,
        "maxPriorityFeePerGas": call.max_priority_fee_per_gas,
    }
    fields = {"from": call.sender, "to": call.to, "input": call.input, "accessList": call.access_list}
    present: Json = {name: each for name, each in fields.items() if each is not None}
    return present | {name: hex(each) for name, each in numbers.items() if each is not None}
