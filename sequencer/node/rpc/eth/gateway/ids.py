"""Let the methods that know only a wrapper's id, or only its transactions, use what the gateways have indexed (A39g).

Validators do not decode a wrapper for attested rollups, and an execution client sees no wrappers. Only a gateway can
therefore connect the two.
"""

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from msgspec import Raw, json, structs

from sequencer.api import methods
from sequencer.api.ethereum import read_data
from sequencer.node.rpc.dispatch import CallContext, Handler
from sequencer.node.rpc.eth.sources.relay import GET_RECEIPT
from sequencer.protocol.primitives import Digest

RECEIPT_METHODS = ("eth_getTransactionReceipt", "eth_getBlockReceipts", GET_RECEIPT)
_ITEM_PARAMS = (methods.IdParams, methods.OutcomeProofParams, methods.InclusionProofParams, methods.VerdictProofParams)
_Handler: TypeAlias = Handler[Any, Any]


def accept_bundle_hashes(handler: _Handler, find_wrapper_id: Callable[[Digest], Awaitable[Digest | None]]) -> _Handler:
    """Return a handler that replaces an unknown id with that of the wrapper which carries it."""

    async def run(call: CallContext, params: Any) -> Any:
        if isinstance(params, _ITEM_PARAMS) and await call.backend.get_transaction(params.id) is None:
            params = structs.replace(params, id=await find_wrapper_id(params.id) or params.id)
        return await handler.run(call, params)

    return Handler(handler.method, run)


def complete_bundle_hashes(handler: _Handler, find_hashes: Callable[[str], Awaitable[list[Digest]]]) -> _Handler:
    """Return a handler for `seq_findIds` that also lists the hashes which the gateways know."""

    async def run(call: CallContext, params: methods.PrefixParams) -> list[Digest]:
        stored = await handler.run(call, params)
        assert isinstance(stored, list)
        return sorted({*stored, *await find_hashes(params.prefix)})[: methods.MAX_FOUND_IDS]

    return Handler(handler.method, run)


def name_bundles(handler: _Handler, find_bundles: Callable[[list[Digest]], Awaitable[list[Digest | None]]]) -> _Handler:
    """Return a handler that adds `bundleHash` to an execution client's receipt, or to each of a list of them."""

    async def run(call: CallContext, params: Any) -> Any:
        result = await handler.run(call, params)
        if result is None:
            return None
        decoded = json.decode(result) if isinstance(result, Raw) else result
        receipts = decoded if isinstance(decoded, list) else [decoded]
        hashes = [read_data(receipt["transactionHash"], "result") for receipt in receipts]
        bundle_ids = await find_bundles(hashes)
        for receipt, bundle_id in zip(receipts, bundle_ids, strict=True):
            if bundle_id is not None:
                receipt["bundleHash"] = bundle_id
        return decoded if any(bundle_ids) else result

    return Handler(handler.method, run)
