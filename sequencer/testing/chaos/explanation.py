"""Add what a `Checker` has seen to the report of its devnet."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from sequencer.api.errors import explain_abort
from sequencer.testing.chaos.workload import Submission
from sequencer.testing.invariants import Violation
from sequencer.testing.reports.model import Finding, Latency, Report, Value


def explain(report: Report, violations: Sequence[Violation], submissions: Sequence[Submission]) -> None:
    """Fill in the findings, the latencies, and the history of the first bundle that a violation names."""
    started_at = time.monotonic() - report.seconds
    report.findings = [
        Finding(
            each.invariant.capitalize(), f"on {each.node} " * bool(each.node) + f"at height {each.height}", each.detail
        )
        for each in violations
    ]
    report.latencies = [
        Latency(each.group, each.sent_at - started_at, each.decided_at - each.sent_at)
        for each in submissions
        if each.decided_at is not None
    ]
    report.values = [Value(*value) for violation in violations[:1] for value in violation.values]
    for violation in violations:
        if found := next((each for each in submissions if each.marker.bundle_id in violation.detail), None):
            report.bundle_id, report.bundle_history = found.marker.bundle_id, list(_list_steps(found, started_at))
            report.values = report.values or [Value(*each) for each in violation.values]
            return


def _list_steps(submission: Submission, started_at: float) -> Iterator[str]:
    marker, decision = submission.marker, submission.decision
    failing = ", and one of them always fails" * marker.must_abort
    yield f"Its legs write a marker on {' and '.join(marker.rollups)}{failing}."
    receiver = submission.accepted_by or "no validator"
    yield f"The checker sent it at {submission.sent_at - started_at:.1f} s, and {receiver} accepted it."
    if decision is None:
        yield "The checker has seen no block that decides it."
    elif decision.is_committed:
        yield f"Block {decision.height} committed it."
    else:
        yield f"Block {decision.height} aborted it: {explain_abort(decision.reason)}"
