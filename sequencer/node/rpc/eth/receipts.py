"""The methods that return one transaction's receipt, which explains a failure."""

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TypeAlias

import trio

from sequencer.api import ethereum as api
from sequencer.api.encoding import encode_json
from sequencer.api.errors import BytesDataError, ErrorCode, RpcError, explain_abort
from sequencer.api.remote_failures import ALL_CHAINS_TRACER, explain_remote_failure, find_failed_chain
from sequencer.api.waiting import to_wait_ms
from sequencer.node.http.cpu_budget import run_metered_thread
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.eth import queries
from sequencer.node.rpc.eth.chain import EthChain
from sequencer.node.rpc.eth.objects import Json
from sequencer.node.rpc.eth.tracing.recorder import Recorder
from sequencer.node.rpc.request_slots import limit_wait
from sequencer.protocol.errors import LocalError, SequencerError
from sequencer.protocol.primitives import Digest
from sequencer.sdk.sending.waiting import WaitPacer
from sequencer.vm.extensions.ethereum.execution import Tracer

WAIT_SHARE = 0.8
"""The part of `max_request_seconds` for which a call may wait, so that its own error precedes that of the request."""
MAX_REPLAY_GAS = 3_000_000
"""The gas of the largest block that is replayed to explain a failure.

Outside development networks, a receipt replays no larger block, since each of its failures would repeat the work.
"""
MAX_REPLAY_SECONDS = 5.0

ReceiptWaiter: TypeAlias = Callable[[api.HeldReceiptParams], Awaitable[Json | None]]
"""Returns a receipt or None, after waiting for a pending transaction as the parameters allow."""


async def get_receipt(node: RpcBackend, chain: EthChain, params: api.HashParams) -> Json | None:
    """Return the receipt of an included transaction. If it had no effect, `abortReason` says why."""
    receipt = await queries.get_receipt(chain, params)
    if receipt is None or receipt["status"] == "0x1":
        return receipt
    item_id = receipt.get("bundleHash")  # The hash of a transaction without a chain id can name several items.
    trace = await node.get_bundle_trace(item_id if isinstance(item_id, bytes) else params.hash)
    if trace.result is None or not trace.result.reason:
        return receipt
    reason = explain_abort(trace.result.reason, trace.late_rollups)
    if not trace.failures or trace.failures[0].code != "REVERT":
        return receipt | {"abortReason": reason}
    failure = trace.failures[0]
    if (bundle := trace.evm_bundle) is not None:
        index = int(failure.path.removeprefix("legs[").removesuffix("]"))
        rollup = chain.amended_genesis.get_rollup(bundle.rollups[index])
        source = EthChain(chain.backend, lambda: chain.amended_genesis, rollup, chain.limits)
        if (peer := await _find_failed_peer(source, bundle.transactions[index].hash)) is not None:
            reason = explain_remote_failure(
                failed_rollup=peer.rollup.name,
                failed_chain_id=peer.rollup.chain_id,
                leg_index=index,
                leg_rollup=rollup.name,
            )
            receipt = receipt | {"failedChainId": hex(peer.rollup.chain_id)}
    return receipt | {"abortReason": f"{reason.removesuffix('.')} ({failure.actual})."}


async def _find_failed_peer(chain: EthChain, digest: Digest) -> EthChain | None:
    """Return the other chain on which a transaction's revert began, if a cheap replay shows one.

    The receipt does not depend on this, so a missing state or an oversized trace gives None.
    """
    with trio.move_on_after(MAX_REPLAY_SECONDS), suppress(SequencerError, RecursionError):
        block = await chain.find_block(digest) if chain.peers else None
        if block is None or (block.header.gas_used > MAX_REPLAY_GAS and not chain.amended_genesis.is_development):
            return None
        inputs = await chain.backend.read_inputs(chain.rollup.id, block.header.number)
        if inputs is None or inputs.linkage is None:
            return None
        tracer = Tracer(False, encode_json(ALL_CHAINS_TRACER), chain.limits.max_trace_bytes)
        trace = await chain.backend.slots.run(lambda: Recorder(chain).trace_transaction(digest, tracer))
        if trace is not None and trace.json is not None:
            chain_id = find_failed_chain(await run_metered_thread(partial(json.loads, trace.json)))
            return None if chain_id is None else chain.peers.get(chain_id)
    return None


async def send_and_wait(
    limits: RpcLimits,
    send: Callable[[api.DataParams], Awaitable[bytes]],
    wait_for_receipt: ReceiptWaiter,
    params: api.SyncSendParams,
) -> Json:
    """Submit a signed transaction and return its receipt, or raise error 4 with its hash (EIP-7966)."""
    seconds = WAIT_SHARE * limits.max_request_seconds
    seconds = min(seconds, params.timeout / 1_000) if params.timeout else seconds
    deadline = trio.current_time() + seconds
    digest = await send(api.DataParams(params.data))
    pacer = WaitPacer()
    while True:
        wait_ms = to_wait_ms(deadline - trio.current_time())
        with suppress(RpcError, LocalError):  # The client could mistake an error for a refusal of its transaction.
            receipt = await wait_for_receipt(api.HeldReceiptParams(digest, wait_ms, awaits_gap=True))
            if receipt is not None:
                return receipt
        # A wait ends early if the node has dropped the transaction, which another node may still include.
        with limit_wait(deadline - trio.current_time()) as scope:
            await pacer.pause()
        if scope.cancelled_caught:
            problem = f"the transaction was added to the mempool but has no receipt after a wait of up to {seconds:g} s"
            raise BytesDataError(ErrorCode.NOT_FINAL, f"{problem}; poll eth_getTransactionReceipt", digest)
