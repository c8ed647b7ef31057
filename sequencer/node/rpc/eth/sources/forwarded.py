"""What the sources have in common that ask another server through Ethereum's JSON-RPC methods."""

import re
from abc import ABC, abstractmethod
from collections.abc import Hashable
from functools import partial
from typing import Any

import trio
from msgspec import Raw

from sequencer.api import ethereum as api
from sequencer.api.errors import BytesDataError, ErrorCode, RpcError, SimulationCode
from sequencer.node.http.cpu_budget import run_metered_thread
from sequencer.node.http.jsonrpc import SharedJson, encode_result, measure_objects
from sequencer.node.rpc.eth.logs import LogMatcher
from sequencer.node.rpc.eth.objects import Json
from sequencer.node.rpc.min_height import get_min_height
from sequencer.node.rpc.shared_results import SharedResults
from sequencer.protocol.chain.genesis import Rollup
from sequencer.sdk.errors import ResponseError

MAX_BLOCKS_PER_POLL = 32
"""A filter that is further behind catches up over several polls."""
_BODY_FIELDS = ("size", "transactions", "uncles", "withdrawals")
_BLOCK_METHODS = ("eth_getBlockByNumber", "eth_getBlockByHash", "eth_getBlockReceipts")
_NUMBER_OR_HASH = re.compile("0x[0-9a-fA-F]{1,64}")
_CODES = {code.value: code for code in (*ErrorCode, *SimulationCode)}


def convert_error(error: ResponseError) -> RpcError:
    """Convert another server's error response to an error for this node's client."""
    code = _CODES.get(error.code, ErrorCode.SERVER_ERROR)
    if isinstance(code, ErrorCode) and isinstance(data := error.data.get("data"), str) and data.startswith("0x"):
        return BytesDataError(code, error.message, api.read_data(data, "error.data"))
    return RpcError(code, error.message, error.data or None)


class ForwardedSource(ABC):
    """The base of the sources that read a chain from another JSON-RPC server, through their method `call`.

    Blocks are final, so clients share the answers about them.
    """

    def __init__(self, rollup: Rollup, shared: SharedResults) -> None:
        self.rollup = rollup
        self._shared = shared
        self._head_requests = 0

    @abstractmethod
    async def call(self, method: str, params: list[Any]) -> Any:
        """Call a method on the other server and return its result. The errors are those of a `ChainSource`."""

    @abstractmethod
    def identify_server(self) -> Hashable:
        """Return a cache key for the server that `call` asks first, or raise if its answers must not be used."""

    async def read(self, method: str, params: list[Any]) -> Any:
        """Forward a user's call to the other server. The result may be cached JSON of the type `Raw`."""
        match params:
            case [str(block)] | [str(block), bool()] if method in _BLOCK_METHODS:
                if block == "latest":
                    block = hex(await self.get_head_number())
                if _NUMBER_OR_HASH.fullmatch(block):
                    params = [block, *params[1:]]
                    key = (self.identify_server(), method, *params)
                    if encoded := await self._shared.fetch(key, partial(self._fetch_json, method, params), len):
                        return encoded
                    # The shared request may have left before the block existed, so its null proves nothing.
        return await self.call(method, params)

    async def _fetch_json(self, method: str, params: list[Any]) -> Raw | None:
        result = await self.call(method, params)
        return None if result is None else Raw(await encode_result(result))

    async def get_head_number(self) -> int:
        key = (self.identify_server(), "head", self._head_requests, get_min_height())
        return await self._shared.fetch(key, self._fetch_head_number, None)

    async def _fetch_head_number(self) -> int:
        await trio.lowlevel.checkpoint()  # Subscribers wake together, and can join this request until it leaves.
        self._head_requests += 1
        return api.read_quantity(await self.call("eth_blockNumber", []), "result")

    async def read_headers(self, numbers: range) -> list[Json]:
        headers: list[Json] = []
        for number in numbers[:MAX_BLOCKS_PER_POLL]:
            key = (self.identify_server(), "header", number)
            fetch = partial(self._fetch_header, number)
            header = await self._shared.fetch(key, fetch, lambda fetched: measure_objects([fetched]))
            if header is None:
                break
            headers.append(header)
        return headers

    async def _fetch_header(self, number: int) -> SharedJson | None:
        block = await self.call("eth_getBlockByNumber", [hex(number), False])
        if block is None:
            return None
        return SharedJson({name: value for name, value in block.items() if name not in _BODY_FIELDS})

    async def search_logs(self, matcher: LogMatcher, numbers: range) -> tuple[list[Json], int]:
        if not (numbers := numbers[:MAX_BLOCKS_PER_POLL]):
            return [], numbers.start
        criteria = api.LogCriteria(numbers[0], numbers[-1], None, matcher.criteria.address, matcher.criteria.topics)

        async def search() -> list[SharedJson]:
            logs = await self.get_logs(criteria)
            if logs:
                return await run_metered_thread(lambda: [SharedJson(log) for log in logs])
            return []

        key = (self.identify_server(), "logs", numbers, matcher.digest)
        found = await self._shared.fetch(key, search, measure_objects)
        return list(found), numbers.stop

    async def get_logs(self, criteria: api.LogCriteria) -> list[Json]:
        bounds = {"fromBlock": criteria.from_block, "toBlock": criteria.to_block, "blockHash": criteria.block_hash}
        query: Json = {
            name: hex(bound) if isinstance(bound, int) else bound for name, bound in bounds.items() if bound is not None
        }
        query["address"] = sorted(criteria.address or ())
        query["topics"] = [sorted(topic) if topic else None for topic in criteria.topics or ()]
        logs = await self.call("eth_getLogs", [query])
        if isinstance(logs, Raw):
            raise RpcError(ErrorCode.LIMIT_EXCEEDED, "the filter matches too many logs; narrow it or use eth_getLogs")
        return list(logs)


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
    present: Json = {name: field for name, field in fields.items() if field is not None}
    return present | {name: hex(number) for name, number in numbers.items() if number is not None}
