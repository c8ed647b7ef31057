"""The `/submit` WebSocket, which passes pipelined requests of encoded transactions (items) to the node.

A client with many transactions uses this route to avoid the cost of JSON, and may send further requests before the
first is answered. Each response has its request's id and one code for each item.

For example, a request has a valid item, one with a wrong signature, and one for which the mempool has no room. The
codes are ACCEPTED, REJECTED and RETRY. The response also explains the rejection and says when to retry.
"""

from collections.abc import Sequence
from contextlib import suppress

import trio

from sequencer.api.stream import MAX_PIPELINED_REQUESTS, ItemRejection, SubmitCode, SubmitRequest, SubmitResponse
from sequencer.api.websocket import DisconnectedError, WebSocket
from sequencer.node.http.cpu_budget import count_limit_hit, run_metered
from sequencer.node.http.limits import (
    MESSAGE_UNITS,
    REJECTED_BYTES_PER_UNIT,
    REJECTION_UNITS,
    RETRY_AFTER_MS,
    CapacityCounter,
    RpcLimits,
    Throttle,
)
from sequencer.node.rpc.backend import RpcBackend, UnavailableError, check_alarm
from sequencer.node.rpc.stale_reads import find_refusal
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.effects import SubmissionResult, SubmissionStatus
from sequencer.protocol.items.outcome import Reason

MAX_DETAIL_CHARACTERS = 200
_RESENT = (Reason.DUPLICATE, Reason.SEQUENCE_USED)
"""The rejections that a correct client gets after a failover. Charging by size would stall it and cause another."""


class BulkSubmission:
    """Serves all submitting connections of one node."""

    def __init__(self, backend: RpcBackend, limits: RpcLimits) -> None:
        self._backend = backend
        self._limits = limits
        self._budget = CapacityCounter(limits.submit_budget_bytes)

    def get_queue_sizes(self) -> dict[str, int]:
        """Return the counts that are zero while the node owes nothing, by name."""
        return {"rpc_submission_bytes": self._budget.used}

    async def serve(self, socket: WebSocket, throttle: Throttle) -> None:
        """Handle requests until the connection ends with `DisconnectedError`, `DecodeError` or `TooSlowError`."""
        slots = trio.Semaphore(MAX_PIPELINED_REQUESTS)
        async with trio.open_nursery() as nursery:
            try:
                while True:
                    await slots.acquire()  # This checkpoint also lets the previous request reach the node first.
                    with trio.fail_after(self._limits.max_submit_idle_seconds):
                        data = await socket.receive()
                    await throttle.wait()
                    throttle.charge(MESSAGE_UNITS + len(data) // 1024)
                    request = decode(data, SubmitRequest, "request")
                    throttle.charge(len(request.items))
                    if self._budget.try_acquire(len(data)):
                        nursery.start_soon(run_metered, self._respond, socket, throttle, slots, request, len(data))
                    else:
                        count_limit_hit("submit_budget_bytes")
                        await socket.send(encode(_make_retry_response(request)))
                        slots.release()
            except (DisconnectedError, DecodeError) as error:
                failure = error  # Open requests finish first, or a client could evade the charge for invalid items.
        raise failure

    async def _respond(
        self, socket: WebSocket, throttle: Throttle, slots: trio.Semaphore, request: SubmitRequest, size: int
    ) -> None:
        try:
            response = encode(await self._submit(request, throttle))
        finally:
            self._budget.release(size)
        del request  # A client that does not read must hold neither the shared budget nor the memory that it counts.
        with suppress(DisconnectedError):
            await socket.send(response)
        slots.release()

    async def _submit(self, request: SubmitRequest, throttle: Throttle) -> SubmitResponse:
        if find_refusal(self._backend) is not None:  # An old state would reject valid items.
            return _make_retry_response(request)
        try:
            with trio.fail_after(self._limits.max_request_seconds):
                check_alarm(self._backend)
                results = await self._backend.submit_items(request.items) if request.items else ()
        except UnavailableError:
            return _make_retry_response(request)
        throttle.charge(_compute_rejection_units(request.items, results))
        return _make_response(request, results)


def _compute_rejection_units(items: Sequence[bytes], results: Sequence[SubmissionResult]) -> int:
    """Return the rate-limit units to charge for the items that the node checked and then rejected."""
    units = 0
    for item, result in zip(items, results, strict=True):
        if result.rejection is None or result.item_id == ZERO_DIGEST:  # An item that was never checked has no id.
            continue
        units += REJECTION_UNITS
        if result.rejection.reason not in _RESENT:
            units += len(item) // REJECTED_BYTES_PER_UNIT
    return units


def _make_retry_response(request: SubmitRequest) -> SubmitResponse:
    return SubmitResponse(request.id, bytes([SubmitCode.RETRY]) * len(request.items), (), RETRY_AFTER_MS)


def _make_response(request: SubmitRequest, results: Sequence[SubmissionResult]) -> SubmitResponse:
    codes = bytearray()
    rejections = []
    for position, result in enumerate(results):
        rejection = result.rejection
        if rejection is None:
            codes.append(SubmitCode.ACCEPTED if result.status is SubmissionStatus.ACCEPTED else SubmitCode.HELD)
        elif rejection.reason is Reason.QUEUE_FULL:
            codes.append(SubmitCode.RETRY)
        else:
            codes.append(SubmitCode.REJECTED)
            detail = rejection.detail[:MAX_DETAIL_CHARACTERS]
            rejections.append(ItemRejection(position, rejection.reason.value, rejection.path, detail))
    retry_after_ms = max((result.retry_after_ms for result in results), default=0)
    return SubmitResponse(request.id, bytes(codes), tuple(rejections), retry_after_ms)
