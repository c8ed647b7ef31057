"""Decide what the failed attempts to submit a transaction say about it (`specs/extensions/rpc.md`).

A refusal concerns only its own attempt. If an earlier attempt may have worked, that copy can still execute, and may be
the very reason for the refusal. Code that repeats a submission must then report the earlier, inconclusive error.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from sequencer.api.encoding import from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.results.submissions import DROPPED_STATUSES, SubmissionResponse, SubmissionsResponse
from sequencer.protocol.items.outcome import Reason
from sequencer.protocol.primitives import Digest
from sequencer.sdk.errors import NotFinalError, RejectedError, ResponseError, UnreachableError


def may_have_been_processed(error: Exception) -> bool:
    """Return whether a submission that has failed with this error may nevertheless have worked."""
    if isinstance(error, UnreachableError):
        return error.check not in ("connect", "http.413")  # A proxy passes on no body that is too large.
    if not isinstance(error, ResponseError):
        return isinstance(error, NotFinalError)
    if error.code == ErrorCode.UNAVAILABLE:
        return "limit" not in error.data  # A node applies its limits before it runs a request.
    return error.code in (ErrorCode.INTERNAL_ERROR, ErrorCode.NOT_FINAL)


def is_outcome_pruned(error: ResponseError) -> bool:
    """Return whether a node has answered that the transaction may have run in a block that it lacks."""
    return error.code == ErrorCode.NOT_FINAL and "oldest_height" in error.data


@contextmanager
def allow_for_lag(item_id: Digest) -> Iterator[None]:
    """Raise `NotFinalError` in place of `NOT_YET_VALID`, for a transaction that an earlier call may have sent.

    A node that is behind gives that answer even if the transaction has run, because it has none of those blocks yet.
    """
    try:
        yield
    except RejectedError as error:
        if error.reason != Reason.NOT_YET_VALID:
            raise
        problem = f"is not valid at the node's height ({error.message}), so it has run only if that node is behind"
        raise NotFinalError(item_id, f"{problem}; send it again later") from error


def allow_for_earlier_call(response: SubmissionResponse) -> SubmissionResponse:
    """Return a bulk result, as `unknown` if the node is too busy or too far behind to tell whether it has run."""
    if response.status == "rejected" and response.reason in (Reason.QUEUE_FULL, Reason.NOT_YET_VALID):
        return replace(response, status="unknown")
    return response


def is_already_known(error: Exception) -> bool:
    """Return whether a node has refused a transaction because it holds or has executed that same transaction."""
    match error:
        case ResponseError(data={"reason": "DUPLICATE" | "SEQUENCE_USED", "record": {"status": str(status)}}):
            return status not in DROPPED_STATUSES
        case ResponseError(message=message):
            return message.startswith("already known")
        case _:
            return False


def check_bulk_result(result: object, earlier: Iterable[Exception]) -> None:
    """Raise the error of an earlier attempt that may have worked, if `seq_sendTransactions` has rejected an item."""
    inconclusive = next(filter(may_have_been_processed, earlier), None)
    if inconclusive is None:
        return
    if any(response.status == "rejected" for response in from_json(result, SubmissionsResponse).results):
        raise inconclusive


def choose_submission_error(last: Exception, earlier: Iterable[Exception]) -> Exception:
    """Return the error to report for several failed attempts. It is a refusal only if none of them can have worked."""
    if is_already_known(last):
        return last
    return next(filter(may_have_been_processed, (last, *earlier)), last)
