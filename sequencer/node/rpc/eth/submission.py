"""The methods that submit Ethereum transactions and bundles of them, and that report on a bundle."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple, TypeAlias, cast

import trio

from sequencer.api import ethereum as api
from sequencer.api.erc7796 import expand_evm_conditions, read_evm_options
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.http.cpu_budget import wait_for_cpu
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.bundle_trace import BundleTrace
from sequencer.node.rpc.eth.chain import EthChain, make_error, refuse_invalid
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import parse_transaction
from sequencer.protocol.items.extensions.control import MAX_MINED_ITEM_BYTES
from sequencer.protocol.items.extensions.evm_bundle import EvmCondition, encode_evm_item, make_chain_condition
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.protocol.primitives import Digest
from sequencer.vm.interface import LegFailure

UNTAKEN_ERROR = "no later leg took the message that this leg sent"
MAX_MEMPOOL_WAIT_SECONDS = 3.0
"""Most Ethereum clients do not resend, so the server itself retries for this long while the mempool is full."""


class Accepted(NamedTuple):
    """An item that a node has taken, now or earlier."""

    item_id: Digest
    is_known: bool


Submit: TypeAlias = Callable[[bytes], Awaitable[Accepted | Rejection]]
"""Passes an item to the mempool, or to the miner of a development network."""


def make_rejection_error(rejection: Rejection, is_bundle: bool = True) -> RpcError:
    """Return an error whose message starts with geth's wording. For a bundle, it also names the leg."""
    message = rejection.sentence
    if is_bundle and rejection.path.startswith("item.transactions["):
        message += f" (at txs{rejection.path.removeprefix('item.transactions')})"
    if rejection.reason is Reason.QUEUE_FULL:
        subject = {"item.body.sequence": "the nonce ", "item.body.payer": "the sender "}.get(rejection.path, "")
        return RpcError(ErrorCode.LIMIT_EXCEEDED, f"txpool is full: {subject}{rejection.detail}", {"limit": "mempool"})
    if rejection.reason is Reason.CONDITION_FAILED:
        return RpcError(ErrorCode.REJECTED, message)
    if rejection.reason is Reason.OVERSIZE and rejection.path == "item":
        return make_error(f"oversized data: the item {rejection.detail}")
    return make_error(message)


async def submit_to_mempool(node: RpcBackend, item: bytes) -> Accepted | Rejection:
    """Submit an item, and retry for a short time while the mempool is full."""
    deadline = trio.current_time() + MAX_MEMPOOL_WAIT_SECONDS
    while True:
        (result,) = await node.submit_items((item,))
        if (rejection := result.rejection) is None:
            return Accepted(result.item_id, result.is_known)
        retry_at = trio.current_time() + result.retry_after_ms / 1_000
        if not result.retry_after_ms or rejection.path != "item" or retry_at > deadline:
            return rejection
        await trio.sleep_until(retry_at)
        await wait_for_cpu()


async def _send(submit: Submit, chain: EthChain, raw: bytes, conditions: tuple[EvmCondition, ...]) -> bytes:
    if len(raw) > (limit := MAX_MINED_ITEM_BYTES if chain.has_controls else MAX_ITEM_BYTES):
        raise make_error(f"oversized data: transaction size {len(raw)}, limit {limit}")
    with refuse_invalid():
        chain_id = parse_transaction(raw).chain_id
    if chain_id not in (None, chain.rollup.chain_id):
        raise make_error(f"invalid chain id for signer: have {chain_id} want {chain.rollup.chain_id}")
    if chain_id is None:
        conditions = (make_chain_condition(chain.rollup.chain_id), *conditions)
    result = await submit(encode_evm_item([raw], conditions=conditions))
    if isinstance(result, Rejection):
        raise make_rejection_error(result, is_bundle=False)
    if result.is_known:
        raise make_error("already known")
    return keccak(raw)


async def send_transaction(submit: Submit, chain: EthChain, params: api.DataParams) -> bytes:
    """Submit a signed transaction and return its hash."""
    return await _send(submit, chain, params.data, ())


async def send_conditional(submit: Submit, chain: EthChain, params: api.ConditionalParams) -> bytes:
    """Submit a transaction that is dropped without a fee if its ERC-7796 options do not hold at its position (A31)."""
    return await _send(submit, chain, params.data, read_evm_options(params.options, chain.rollup.chain_id, "$.options"))


def encode_bundle(bundle: api.RawBundle) -> bytes:
    """Return the item for a bundle of signed transactions, or raise `DecodeError`."""
    if not bundle.valid_until:
        raise DecodeError("$.bundle.validUntil", "must be the last timestamp, in seconds, at which the bundle may run")
    legs = [api.read_data(raw, f"$.bundle.txs[{index}]", MAX_ITEM_BYTES) for index, raw in enumerate(bundle.txs)]
    conditions = expand_evm_conditions(bundle.conditions or (), "$.bundle.conditions")
    return encode_evm_item(legs, bundle.valid_until, conditions)


async def send_bundle(submit: Submit, params: api.BundleParams) -> api.SentBundle:
    """Submit a bundle. Sending a pending bundle again is not an error."""
    if isinstance(result := await submit(encode_bundle(params.bundle)), Rejection):
        raise make_rejection_error(result)
    return {"bundleHash": result.item_id}


async def describe_bundle(chain: EthChain, trace: BundleTrace) -> api.BundleReport | None:
    """Return the status of a bundle or plain transaction and its legs, or None if a test control has undone it."""
    await chain.backend.wait_until_stored()  # The client may next ask for the receipts or the new state.
    if chain.has_controls and trace.evm_bundle and trace.evm_receipts:
        first = EthChain(
            chain.backend,
            lambda: chain.amended_genesis,
            chain.amended_genesis.get_rollup(trace.evm_bundle.rollups[0]),
            chain.limits,
        )
        if await first.find_block(trace.evm_bundle.transactions[0].hash) is None:
            return None
    legs: list[api.LegReport] = []
    rollups = trace.evm_bundle.rollups if trace.evm_bundle else ()
    for index, transaction in enumerate(trace.evm_bundle.transactions if trace.evm_bundle else ()):
        block_number = None
        outcome: api.LegOutcome = {"status": None, "gasUsed": None}
        if trace.evm_receipts:
            number, receipt = trace.evm_receipts[index]
            block_number = hex(number)
            outcome = describe_leg(index, receipt.gas_used, receipt.revert_data, next(iter(trace.failures), None))
        chain_id = hex(chain.amended_genesis.get_rollup(rollups[index]).chain_id)
        position = {"chainId": chain_id, "hash": transaction.hash, "blockNumber": block_number}
        legs.append(cast("api.LegReport", {**position, **outcome}))
    return {
        "bundleHash": trace.bundle_id,
        "status": trace.status,
        "reason": trace.result.reason if trace.result else "",
        "height": hex(trace.height) if trace.height else None,
        "legs": legs,
    }


def describe_leg(index: int, gas_used: int, revert_data: bytes, failure: LegFailure | None) -> api.LegOutcome:
    """Return how a leg ran. If the bundle aborted, a leg that succeeded has been undone."""
    fields: api.LegOutcome = {"status": "succeeded", "gasUsed": hex(gas_used)}
    if failure is None:
        return fields
    kind, _, position = failure.path.removesuffix("]").partition("[")
    if kind == "legs" and index == int(position):
        fields |= {"status": "failed", "error": failure.actual}
        if failure.code == "UNTAKEN_MESSAGE":
            fields["error"] = UNTAKEN_ERROR
        if revert_data:
            fields["revertData"] = revert_data
    elif kind != "legs" or (index > int(position) and failure.code != "UNTAKEN_MESSAGE"):
        fields["status"] = "skipped"
    return fields
