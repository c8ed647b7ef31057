"""Print the outcome of a transaction, with its reason in words."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from typer import Exit

from sequencer.cli.common import ExitCode
from sequencer.cli.output import print_result

if TYPE_CHECKING:
    from sequencer.protocol.items.outcome import Status
    from sequencer.protocol.light.receipts import Attempt


def describe_status(status: Status) -> str:
    """Return the word with which commands report the status of a receipt."""
    return {"COMMIT": "committed", "PUBLISHED": "published", "AMBIGUOUS": "ambiguous", "ABORT": "aborted"}[status.name]


def describe_attempts(attempts: Sequence[Attempt]) -> dict[str, Any]:
    """Return the field of a result that lists the bundles which have timed out before its own, if there are any."""
    described = [{"id": f"0x{attempt.bundle_id.hex()}", "fee": str(attempt.fee)} for attempt in attempts]
    return {"earlier_attempts": described} if attempts else {}


def list_attempts_in_lines(result: Mapping[str, Any]) -> dict[str, object]:
    """Replace a result's `earlier_attempts` with one line of text for each."""
    fields = dict(result)
    for number, attempt in enumerate(fields.pop("earlier_attempts", ()), start=1):
        fields[f"attempt {number}"] = f"{attempt['id']} timed out, and paid {attempt['fee']}"
    return fields


def explain_reason(result: Mapping[str, Any]) -> dict[str, object]:
    """Replace the wire code in a result's `reason` with a sentence, and omit an empty one."""
    from sequencer.api.errors import describe_failure, explain_abort

    fields = dict(result)
    late_rollups = fields.pop("late_rollups", None)
    if not fields.get("reason"):
        fields.pop("reason", None)
    elif "verdict" in fields:
        fields["reason"] = describe_failure(fields["reason"])
    else:
        fields["reason"] = explain_abort(fields["reason"], late_rollups)
    if "ambiguous" in (fields.get("status"), str(fields.get("outcome")).lower()):
        fields["note"] = "a receipt this old cannot show that executors vouched for the effect, so ask the rollup"
    return fields


def print_outcome(result: Mapping[str, object], as_json: bool) -> None:
    """Print the result of a transaction, and exit with 1 if it aborted, would fail or would not be admitted."""
    fields = list_attempts_in_lines(explain_reason(result))
    if fields.pop("decided_height", None) not in (None, result.get("height")):
        fields["height"] = f"{result['height']} (decided at {result['decided_height']})"
    if result.get("status") == "published":
        fields["note"] = "no executor has vouched for the effect, so ask the rollup whether it has run"
    elif result.get("status") == "aborted" and "encrypted_id" in result:
        fields["note"] = "the bundle has been decrypted, so others can read it and act before you send it again"
    print_result(result if as_json else fields, as_json)
    would_fail = result.get("predicted_status") in ("abort", "inadmissible") or result.get("failures")
    if result.get("status") == "aborted" or would_fail:
        raise Exit(ExitCode.CHECK_FAILED)
