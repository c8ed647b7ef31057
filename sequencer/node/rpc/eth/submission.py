"""The methods that submit Ethereum transactions and bundles of them, and that report on a bundle."""

from __future__ import annotations

import trio

from sequencer.api import ethereum as api
from sequencer.api.erc7796 import expand_evm_conditions, read_evm_options
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.results.submissions import BundleStatus
from sequencer.node.http.cpu_budget import wait_for_cpu
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.eth.chain import Chain, make_error
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.block import IncludedTransaction
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import InvalidTransactionError, parse_transaction
from sequencer.protocol.host.effects import SubmissionResult
from sequencer.protocol.items.evm_bundle import EvmCondition, encode_evm_item, make_chain_condition
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.vm.interface import LegFailure

MAX_BACKLOG_WAIT_SECONDS = 3.0
"""Most Ethereum clients do not resend, so the server itself retries for this long while the node has a backlog."""


def make_rejection_error(rejection: Rejection, is_bundle: bool = True) -> RpcError:
    """Return an error whose message starts with geth's wording. For a bundle, it also names the leg."""
    message = rejection.detail
    if is_bundle and rejection.path.startswith("item.transactions["):
        message += f" (at txs{rejection.path.removeprefix('item.transactions')})"
    if rejection.reason is Reason.QUEUE_FULL:
        subject = {"item.body.sequence": "the nonce ", "item.body.payer": "the sender "}.get(rejection.path, "")
        return RpcError(ErrorCode.LIMIT_EXCEEDED, f"txpool is full: {subject}{message}", {"limit": "backlog"})
    if rejection.reason is Reason.CONDITION_FAILED:
        return RpcError(ErrorCode.REJECTED, message)
    return make_error(f"oversized data: the item {message}" if rejection.path == "item" else message)


async def _submit(node: RpcBackend, chain: Chain, item: bytes, is_bundle: bool) -> SubmissionResult:
    deadline = trio.current_time() + MAX_BACKLOG_WAIT_SECONDS
    while True:
        (result,) = await node.submit_items((item,))
        if (rejection := result.rejection) is None:
            if chain.genesis.is_development:  # Tests that are written for Hardhat read the state without a receipt.
                await chain.backend.wait_for_automine(result.item_id)
            return result
        retry_at = trio.current_time() + result.retry_after_ms / 1_000
        if not result.retry_after_ms or rejection.path != "item" or retry_at > deadline:
            raise make_rejection_error(rejection, is_bundle)
        await trio.sleep_until(retry_at)
        await wait_for_cpu()


async def _send(node: RpcBackend, chain: Chain, raw: bytes, conditions: tuple[EvmCondition, ...]) -> bytes:
    if len(raw) > MAX_ITEM_BYTES:
        raise make_error(f"oversized data: transaction size {len(raw)}, limit {MAX_ITEM_BYTES}")
    try:
        chain_id = parse_transaction(raw).chain_id
    except InvalidTransactionError as error:
        raise make_error(str(error)) from None
    if chain_id not in (None, chain.rollup.chain_id):
        raise make_error(f"invalid chain id for signer: have {chain_id} want {chain.rollup.chain_id}")
    if chain_id is None:
        conditions = (make_chain_condition(chain.rollup.chain_id), *conditions)
    result = await _submit(node, chain, encode_evm_item([raw], conditions=conditions), is_bundle=False)
    if result.is_known:
        raise make_error("already known")
    return keccak(raw)


async def send_transaction(node: RpcBackend, chain: Chain, params: api.DataParams) -> bytes:
    """Submit a signed transaction and return its hash."""
    return await _send(node, chain, params.data, ())


async def send_conditional(node: RpcBackend, chain: Chain, params: api.ConditionalParams) -> bytes:
    """Submit a transaction that is dropped without a fee if its ERC-7796 options do not hold at its position (A31)."""
    return await _send(node, chain, params.data, read_evm_options(params.options, chain.rollup.chain_id, "$.options"))


def encode_bundle(bundle: api.RawBundle) -> bytes:
    """Return the item for a bundle of signed transactions, or raise `DecodeError`."""
    if not bundle.valid_until:
        raise DecodeError("$.bundle.validUntil", "must be the last timestamp, in seconds, at which the bundle may run")
    legs = [api.read_data(raw, f"$.bundle.txs[{index}]", MAX_ITEM_BYTES) for index, raw in enumerate(bundle.txs)]
    conditions = expand_evm_conditions(bundle.conditions or (), "$.bundle.conditions")
    return encode_evm_item(legs, bundle.valid_until, conditions)


async def send_bundle(node: RpcBackend, chain: Chain, params: api.BundleParams) -> api.SentBundle:
    """Submit a bundle. Sending a pending bundle again is not an error."""
    return {"bundleHash": (await _submit(node, chain, encode_bundle(params.bundle), is_bundle=True)).item_id}


async def get_bundle(node: RpcBackend, chain: Chain, params: api.HashParams) -> api.BundleReport | None:
    """Return the status of a bundle and its legs. The hash may also be that of a leg or a plain transaction."""
    trace = await node.get_bundle_trace(params.hash)
    if trace.status is BundleStatus.UNKNOWN or trace.bundle is not None:
        return None
    await chain.backend.wait_until_stored()  # The client may next ask for the receipts or the new state.
    legs: list[api.LegReport] = []
    rollups = trace.evm_bundle.rollups if trace.evm_bundle else ()
    for index, transaction in enumerate(trace.evm_bundle.transactions if trace.evm_bundle else ()):
        block_number = None
        outcome: api.LegOutcome = {"status": None, "gasUsed": None}
        if trace.evm_receipts:
            number, receipt = trace.evm_receipts[index]
            block_number, outcome = hex(number), describe_leg(index, receipt, next(iter(trace.failures), None))
        chain_id = hex(chain.genesis.get_rollup(rollups[index]).chain_id)
        legs.append({"chainId": chain_id, "hash": transaction.hash, "blockNumber": block_number, **outcome})
    return {
        "bundleHash": trace.bundle_id,
        "status": trace.status,
        "reason": trace.result.reason if trace.result else "",
        "height": hex(trace.height) if trace.height else None,
        "legs": legs,
    }


def describe_leg(index: int, receipt: IncludedTransaction, failure: LegFailure | None) -> api.LegOutcome:
    """Return how a leg ran. If the bundle aborted, a leg that succeeded has been undone."""
    fields: api.LegOutcome = {"status": "succeeded", "gasUsed": hex(receipt.gas_used)}
    if failure is None:
        return fields
    kind, _, position = failure.path.removesuffix("]").partition("[")
    if kind == "legs" and index == int(position):
        fields |= {"status": "failed", "error": failure.actual}
        if failure.code == "UNTAKEN_MESSAGE":
            fields["error"] = "no later leg took the message that this leg sent"
        if receipt.revert_data:
            fields["revertData"] = receipt.revert_data
    elif kind != "legs" or (index > int(position) and failure.code != "UNTAKEN_MESSAGE"):
        fields["status"] = "skipped"
    return fields
