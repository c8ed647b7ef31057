"""The methods that return one transaction's receipt, which explains a failure."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from sequencer.api import ethereum as api
from sequencer.api.errors import BytesDataError, ErrorCode, explain_abort
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.eth import queries
from sequencer.node.rpc.eth.chain import Chain
from sequencer.node.rpc.eth.objects import Json
from sequencer.protocol.primitives import Digest

WAIT_SHARE = 0.8
"""The part of `max_request_seconds` for which a call may wait, so that its own error precedes that of the request."""


async def get_receipt(node: RpcBackend, chain: Chain, params: api.HashParams) -> Json | None:
    """Return the receipt of an included transaction. If it had no effect, `abortReason` says why."""
    receipt = await queries.get_receipt(chain, params)
    if receipt is None or receipt["status"] == "0x1":
        return receipt
    item_id = receipt.get("bundleHash")  # The hash of a transaction without a chain id can name several items.
    trace = await node.get_bundle_trace(item_id if isinstance(item_id, bytes) else params.hash)
    if trace.result is None or not trace.result.reason:
        return receipt
    reason = explain_abort(trace.result.reason)
    for failure in trace.failures[:1]:
        if failure.code == "REVERT":
            reason = f"{reason.removesuffix('.')} ({failure.actual})."
    return receipt | {"abortReason": reason}


async def send_and_wait(
    node: RpcBackend,
    limits: RpcLimits,
    send: Callable[[api.DataParams], Awaitable[bytes]],
    find_receipt: Callable[[Digest], Awaitable[Json | None]],
    params: api.SyncSendParams,
) -> Json:
    """Submit a signed transaction and return its receipt, or raise error 4 with its hash (EIP-7966)."""
    seconds = WAIT_SHARE * limits.max_request_seconds
    seconds = min(seconds, params.timeout / 1_000) if params.timeout else seconds
    deadline, updates = trio.current_time() + seconds, 0
    digest = await send(api.DataParams(params.data))
    while (receipt := await find_receipt(digest)) is None:
        if trio.current_time() >= deadline:
            problem = f"the transaction was added to the mempool but was not included within {seconds:g} s"
            raise BytesDataError(ErrorCode.NOT_FINAL, f"{problem}; poll eth_getTransactionReceipt", digest)
        with trio.move_on_at(deadline):
            updates = await node.wait_for_update(updates)
    return receipt
