"""Handlers that submit and simulate transactions and return their receipts.

An item is the canonical encoding of a transaction. The handlers validate only the JSON and leave the item's signatures
and contents to the node. A transaction is final once a quorum of validators has certified the block that decided it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NoReturn

import trio
from msgspec import UNSET
from msgspec.structs import asdict, replace

from sequencer.api import methods
from sequencer.api.encoding import Amount
from sequencer.api.errors import ErrorCode, RpcError, explain_unknown_id, find_preflight_error
from sequencer.api.methods import ReceiptParams, SendManyParams, SendParams, SimulateParams
from sequencer.api.results.common import FailureInfo
from sequencer.api.results.submissions import (
    DROPPED_STATUSES,
    BundleStatus,
    LegPosition,
    PredictedStatus,
    ReceiptResponse,
    RejectionInfo,
    SimulationResponse,
    SubmissionResponse,
    SubmissionsResponse,
    TransactionInfo,
    TransactionStatus,
    YesVerdict,
)
from sequencer.api.transactions import get_rollup_name, read_draft, read_item, read_rollup
from sequencer.execution.atomicity.dry_run import YesVerdicts
from sequencer.node.rpc.backend import TransactionRecord, UnavailableError
from sequencer.node.rpc.dispatch import CallContext, handles
from sequencer.node.rpc.methods.bridge import get_finality
from sequencer.node.rpc.methods.security import describe_steps
from sequencer.node.rpc.request_slots import limit_wait
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.effects import SubmissionResult
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.proofs import Receipt
from sequencer.vm.interface import LegFailure

DECODES_PER_CHECKPOINT = 32
"""Transactions decoded before yielding to other tasks. Consensus runs on the same thread."""
SIMULATED_BYTES_PER_UNIT = 128
"""Transaction bytes per rate-limit unit in a simulation. A thousand operations take about 15 ms."""

_PREDICTIONS: Mapping[Status, PredictedStatus] = {
    Status.COMMIT: "commit",
    Status.ABORT: "abort",
    Status.INADMISSIBLE: "inadmissible",
    Status.PENDING: "unknown",
}


@handles(methods.SEND_BUNDLE)
@handles(methods.SEND_TRANSACTION)
async def send_transaction(call: CallContext, params: SendParams) -> TransactionStatus:
    """Submit one transaction. With `wait_ms`, wait until it is final and return its receipt."""
    started_at = trio.current_time()
    item = read_item(params.transaction, call.backend.amended_genesis)
    call.charge(1)
    if params.preflight:
        await _run_preflight(call, item)
    (submission,) = await call.backend.submit_items((item,))
    if submission.rejection is not None:
        await _raise_rejected(call, submission, submission.rejection)
    status = TransactionStatus(submission.item_id, submission.status.value)
    if params.wait_ms is not None:
        status = await _wait_for_final(call, submission.item_id, started_at, params.wait_ms)
    return replace(status, already_known=submission.is_known or UNSET)


async def _run_preflight(call: CallContext, item: bytes) -> None:
    """Raise `REJECTED` if a dry run aborts. Inadmissible items are left to the mempool, which may hold them."""
    call.charge(len(item) // SIMULATED_BYTES_PER_UNIT)
    simulation = await _simulate(call, item, is_signed=True, yes_verdicts={})
    if error := find_preflight_error(simulation):
        raise error


async def _raise_rejected(call: CallContext, submission: SubmissionResult, rejection: Rejection) -> NoReturn:
    """Raise the `RpcError` for a rejected transaction.

    If the node already knows the transaction, the error includes its record, so that a client can recognize a resend.
    """
    info = _make_rejection_info(rejection)
    message = f"{info.reason} at {info.path}: {info.detail or 'rejected'}"
    data: dict[str, object] = asdict(info)
    if rejection.reason is Reason.QUEUE_FULL:  # An overloaded node has not computed the id and should do no lookup.
        data |= {"limit": "mempool", "retry_after_ms": submission.retry_after_ms}
        raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, data)
    data["id"] = submission.item_id
    record = await call.backend.get_transaction(submission.item_id)
    if record is not None:
        data["record"] = _make_transaction_info(record)
        message += f"; this same transaction, 0x{record.item_id.hex()}, is already {record.status.value}"
    elif rejection.reason is Reason.SEQUENCE_USED:
        oldest = (await call.backend.get_status()).oldest_height
        if oldest > 1:
            data["oldest_height"] = oldest
            message += f"; {explain_unknown_id(oldest)}"
    raise RpcError(ErrorCode.REJECTED, message, data)


async def _wait_for_final(call: CallContext, bundle_id: Digest, started_at: float, wait_ms: int) -> ReceiptResponse:
    """Return a transaction's receipt once it is final, or raise `RpcError` if it is dropped or time runs out.

    `wait_ms` counts from `started_at`, the start of the call.
    """
    subject = f"transaction 0x{bundle_id.hex()}"
    with suppress(UnavailableError):
        with limit_wait(started_at + wait_ms / 1_000 - trio.current_time()):
            await call.backend.wait_for_outcome(bundle_id)
        receipt = await _read_receipt(call, bundle_id)
        if receipt.is_final:
            return receipt
        if explanation := DROPPED_STATUSES.get(receipt.status):
            data = {"id": bundle_id, "status": receipt.status, "reason": receipt.reason}
            raise RpcError(ErrorCode.DROPPED, f"{subject} {explanation}", data)
    message = f"{subject} was submitted but is not final yet; wait for it with seq_getTransactionReceipt"
    raise RpcError(ErrorCode.NOT_FINAL, message, {"id": bundle_id})


@handles(methods.SEND_TRANSACTIONS)
async def send_transactions(call: CallContext, params: SendManyParams) -> SubmissionsResponse:
    """Submit transactions in bulk and return one result for each, in order."""
    call.charge(len(params.transactions))
    items: dict[int, bytes] = {}
    responses: dict[int, SubmissionResponse] = {}
    for index, transaction in enumerate(params.transactions):
        try:
            items[index] = read_item(transaction, call.backend.amended_genesis)
        except DecodeError as error:
            responses[index] = SubmissionResponse(None, "rejected", Reason.MALFORMED.value, error.path, error.reason)
        if index % DECODES_PER_CHECKPOINT == 0:
            await trio.lowlevel.checkpoint()
    submissions = await call.backend.submit_items(list(items.values())) if items else ()
    for index, submission in zip(items, submissions, strict=True):
        if await _is_resend(call, submission):
            responses[index] = SubmissionResponse(submission.item_id, "accepted", already_known=True)
        else:
            responses[index] = _make_submission_response(submission)
    return SubmissionsResponse(tuple(responses[index] for index in sorted(responses)))


async def _is_resend(call: CallContext, submission: SubmissionResult) -> bool:
    """Return whether a transaction was rejected only because the node holds or has executed that same transaction."""
    if submission.rejection is None or submission.rejection.reason not in (Reason.DUPLICATE, Reason.SEQUENCE_USED):
        return False
    record = await call.backend.get_transaction(submission.item_id)
    return record is not None and record.status.value not in DROPPED_STATUSES


def _make_submission_response(submission: SubmissionResult) -> SubmissionResponse:
    rejection = asdict(_make_rejection_info(submission.rejection)) if submission.rejection else {}
    if rejection.get("reason") == Reason.QUEUE_FULL:
        return SubmissionResponse(None, "rejected", **rejection, retry_after_ms=submission.retry_after_ms)
    return SubmissionResponse(
        submission.item_id, submission.status.value, **rejection, already_known=submission.is_known
    )


@handles(methods.SIMULATE_BUNDLE)
async def simulate_bundle(call: CallContext, params: SimulateParams) -> SimulationResponse:
    """Dry-run a transaction as the only item of the next block, without submitting it."""
    amended_genesis = call.backend.amended_genesis
    item, is_signed = read_draft(params.transaction, amended_genesis)
    output_count = sum(len(verdict.outputs) for verdict in params.yes_verdicts)
    call.charge(1 + (len(item) + output_count) // SIMULATED_BYTES_PER_UNIT)
    yes_verdicts = {}
    for index, verdict in enumerate(params.yes_verdicts):
        rollup = read_rollup(verdict.rollup, amended_genesis, f"$.yes_verdicts[{index}].rollup")
        yes_verdicts[rollup] = tuple((leg, name, int(amount)) for leg, name, amount in verdict.outputs)
    return await _simulate(call, item, is_signed=is_signed, yes_verdicts=yes_verdicts)


async def _simulate(
    call: CallContext, item: bytes, *, is_signed: bool, yes_verdicts: YesVerdicts
) -> SimulationResponse:
    height, dry_run = await call.backend.simulate_bundle(item, is_signed, yes_verdicts)
    amended_genesis = call.backend.amended_genesis
    verdicts = []
    for rollup, outputs in dry_run.yes_verdicts.items():
        amounts = tuple((leg, name, Amount(amount)) for leg, name, amount in outputs)
        verdicts.append(YesVerdict(get_rollup_name(amended_genesis, rollup), amounts))
    return SimulationResponse(
        predicted_status=_PREDICTIONS[dry_run.status],
        height=height,
        reason=dry_run.reason,
        fee=Amount(dry_run.fee),
        rejection=_make_rejection_info(dry_run.rejection) if dry_run.rejection else None,
        failures=make_failure_infos(dry_run.failures, amended_genesis),
        unevaluated_rollups=tuple(get_rollup_name(amended_genesis, rollup) for rollup in dry_run.unevaluated_rollups),
        ready_rollups=tuple(get_rollup_name(amended_genesis, rollup) for rollup in dry_run.ready_rollups),
        yes_verdicts=tuple(verdicts),
    )


@handles(methods.GET_TRANSACTION_RECEIPT)
async def get_receipt(call: CallContext, params: ReceiptParams) -> ReceiptResponse:
    """Return a transaction's status and, once it is final, the proof of its outcome. With `wait_ms`, wait for that."""
    if params.wait_ms:
        with limit_wait(params.wait_ms / 1_000):
            await call.backend.wait_for_outcome(params.id)
    return await _read_receipt(call, params.id)


async def _read_receipt(call: CallContext, bundle_id: Digest) -> ReceiptResponse:
    record = await call.backend.get_transaction(bundle_id)
    is_decided = record is not None and record.status in (BundleStatus.COMMITTED, BundleStatus.ABORTED)
    proof = await call.backend.get_receipt(bundle_id) if is_decided else None
    info = _make_transaction_info(record) if record else TransactionInfo(bundle_id, "unknown")
    return ReceiptResponse(
        **asdict(info),
        failures=make_failure_infos(
            call.backend.get_executed_state().items.explanations.get_failures(bundle_id), call.backend.amended_genesis
        ),
        is_final=proof is not None,
        legs=None if proof is None else _get_leg_positions(Receipt.from_bytes(proof), call.backend.amended_genesis),
        proof=proof,
        finality=await get_finality(call, proof),
        steps=await describe_steps(call.backend, proof),
    )


def _get_leg_positions(receipt: Receipt, amended_genesis: Genesis) -> tuple[LegPosition, ...] | None:
    if receipt.envelope is None:
        return None
    return tuple(
        LegPosition(
            get_rollup_name(amended_genesis, leg.inclusion.namespace), leg.leg_digest, leg.inclusion.leaf_path.index
        )
        for leg in receipt.legs
    )


def _make_transaction_info(record: TransactionRecord) -> TransactionInfo:
    result = record.result
    if result is None:
        return TransactionInfo(record.item_id, record.status.value)
    return TransactionInfo(
        id=record.item_id,
        status=record.status.value,
        height=record.height,
        index=result.index,
        reason=result.reason,
        fee=Amount(result.fee),
    )


def make_failure_infos(failures: Iterable[LegFailure], amended_genesis: Genesis) -> tuple[FailureInfo, ...]:
    """Convert failed conditions and operations to their API form."""
    return tuple(
        FailureInfo(
            get_rollup_name(amended_genesis, failure.rollup),
            failure.code,
            f"$.{failure.path}",
            failure.expected,
            failure.actual,
        )
        for failure in failures
    )


def _make_rejection_info(rejection: Rejection) -> RejectionInfo:
    return RejectionInfo(rejection.reason.value, _to_json_path(rejection.path), rejection.detail)


def _to_json_path(path: str) -> str:
    """Convert a path in the binary item to a path in the JSON form: `item.body.legs[0]` becomes `$.legs[0]`."""
    for prefix in ("item.body", "item"):
        if path == prefix or path.startswith((f"{prefix}.", f"{prefix}[")):
            return "$" + path[len(prefix) :]
    return f"$.{path}" if path else "$"
