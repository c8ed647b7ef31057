"""Decide what the failed attempts to submit a transaction say about it (`specs/extensions/rpc.md`).

A refusal concerns only its own attempt. If an earlier attempt may have worked, that copy can still execute, and may be
the very reason for the refusal. Code that repeats a submission must then report the earlier, inconclusive error.
"""

from collections.abc import Iterable

from sequencer.api.encoding import from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.min_height import BEHIND_REASON
from sequencer.api.results.submissions import DROPPED_STATUSES, SubmissionsResponse
from sequencer.protocol.items.outcome import Reason
from sequencer.sdk.errors import NotFinalError, ResponseError, UnreachableError

_LASTING_REASONS = (
    Reason.MALFORMED,
    Reason.OVERSIZE,
    Reason.UNKNOWN_KIND,
    Reason.WRONG_CHAIN,
    Reason.BAD_REFERENCE,
    Reason.UNBALANCED,
    Reason.ACCESS_REQUIRED,
    Reason.NOT_FINAL,
    Reason.BAD_SIGNATURE,
    Reason.BAD_BINDING,
    Reason.EXPIRED,  # A node checks the sequence number first, and no later block can admit the transaction.
)


def may_have_been_processed(error: Exception) -> bool:
    """Return whether a submission that has failed with this error may nevertheless have worked."""
    if isinstance(error, UnreachableError):
        return error.check not in ("connect", "http.413")  # A proxy passes on no body that is too large.
    if not isinstance(error, ResponseError):
        return isinstance(error, NotFinalError)
    if error.code == ErrorCode.UNAVAILABLE:
        # A node applies its limits before it runs a request, and takes nothing while it is behind.
        return "limit" not in error.data and not is_behind(error)
    return error.code in (ErrorCode.INTERNAL_ERROR, ErrorCode.NOT_FINAL)


def is_outcome_pruned(error: ResponseError) -> bool:
    """Return whether a node has answered that the transaction may have run in a block that it lacks."""
    return error.code == ErrorCode.NOT_FINAL and "oldest_height" in error.data


def is_behind(error: ResponseError) -> bool:
    """Return whether a node has refused a request because its state is too old for it."""
    return error.code == ErrorCode.UNAVAILABLE and error.data.get("reason") == BEHIND_REASON


def depends_on_state(reason: str) -> bool:
    """Return whether a node that is behind could give this reason for a transaction that has run in a later block."""
    return reason not in _LASTING_REASONS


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
