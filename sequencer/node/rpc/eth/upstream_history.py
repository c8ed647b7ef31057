"""Pass the queries about a forked rollup's blocks up to its pin to the provider (A56).

The node has the state after the pin, which options and controls can edit, so it answers the queries about that itself.
The upstream's later blocks and their transactions are not part of the rollup, so they stay unknown.
"""

from collections.abc import Iterable
from functools import partial
from typing import Annotated, Any

from msgspec import Meta, Struct

from sequencer.api import ethereum as api
from sequencer.api.ethereum_traces import DebugBlockParams, ReplayBlockParams, TraceBlockParams
from sequencer.api.methods import Method
from sequencer.api.otterscan import BlockPageParams
from sequencer.node.extensions.development.loader import RemoteUpstream
from sequencer.node.rpc.dispatch import CallContext, Handler
from sequencer.node.rpc.eth import queries
from sequencer.node.rpc.eth.chain import EthChain
from sequencer.node.rpc.eth.endpoint import EthEndpoint
from sequencer.protocol.errors import DecodeError

_NUMBER = Annotated[str, Meta(pattern="^0x[0-9a-fA-F]{1,64}$")]
_NOT_NULL = dict[str, Any] | list[Any] | bool | Annotated[str, Meta(pattern="^0x[0-9a-fA-F]*$")]
_RESULTS: dict[str, Any] = {
    **dict.fromkeys(("eth_getBalance", "eth_getTransactionCount", "eth_getStorageAt", "eth_estimateGas"), _NUMBER),
    **dict.fromkeys(("eth_getBlockByNumber", "eth_getBlockByHash"), dict),
    **dict.fromkeys(("eth_getTransactionByHash", "eth_getTransactionReceipt"), dict),
    "eth_getTransactionByBlockNumberAndIndex": dict | None,
    "eth_getTransactionByBlockHashAndIndex": dict | None,
    "trace_get": dict | None,
}
"""The result types other than `_NOT_NULL`. The block or transaction exists, so only an index can have no result."""
_CONTENT_QUERIES = (
    api.EthBlockParams,
    api.IndexParams,
    BlockPageParams,
    DebugBlockParams,
    ReplayBlockParams,
    TraceBlockParams,
)
"""The parameters of the methods that need a block's header or transactions. The block is always the first."""


class _Undecoded(Struct):
    value: object


class _UndecodedMethod(Method[_Undecoded, object]):
    def read_params(self, value: object) -> _Undecoded:
        return _Undecoded(value)


def forward_history(endpoint: EthEndpoint, chain: EthChain, upstream: RemoteUpstream, names: Iterable[str]) -> None:
    """Make these methods ask the provider if their parameters name one of its blocks or transactions."""

    async def run(local: Handler[Any, Any], call: CallContext, raw: _Undecoded) -> object:
        params = local.method.read_params(raw.value)
        if not await _is_upstream(chain, upstream, params):
            return await local.run(call, params)
        if not isinstance(raw.value, list):
            raise DecodeError("$", "must be an array in a query about the history of the forked chain")
        name = local.method.name
        values = list(raw.value)
        if isinstance(params, _CONTENT_QUERIES) and not isinstance(params.block, bytes):
            number = chain.resolve_number(params.block)  # A tag would name the provider's own head.
            values[0] = number if isinstance(params, BlockPageParams) else hex(number)
        if name.startswith("eth_getBlockBy"):
            values[1:] = [bool(params.hydrated)]  # Other servers require this parameter.
        return await upstream.provider.forward(upstream.pin, _RESULTS.get(name, _NOT_NULL), name, *values)

    for name in names:
        if not name.startswith("ots_search"):  # Their block is only a bound.
            method = _UndecodedMethod(name, _Undecoded, object)
            endpoint.handlers[name] = Handler(method, partial(run, endpoint.handlers[name]))


async def _is_upstream(chain: EthChain, upstream: RemoteUpstream, params: Struct) -> bool:
    if (digest := getattr(params, "hash", None)) is None:
        block: int | str | None
        if isinstance(params, api.FeeHistoryParams):
            block = params.newest
        else:
            block = getattr(params, "block", None)
        if chain.is_pin(block) and not isinstance(params, _CONTENT_QUERIES):
            return False
        return await chain.is_upstream(block)
    if await queries.get_raw_transaction(chain, api.HashParams(digest)) is not None:
        return False
    return await upstream.provider.locate_transaction(upstream.pin, digest) is not None
