"""Add what a `Checker` has seen to the report of its devnet."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from sequencer.api.errors import explain_abort
from sequencer.testing.chaos.workload import ChaosBundle
from sequencer.testing.invariants import Violation
from sequencer.testing.reports.model import Finding, Latency, Report, Value


def explain(report: Report, violations: Sequence[Violation], submissions: Sequence[ChaosBundle]) -> None:
    """Fill in the findings, the latencies, and the history of the first bundle that a violation names."""
    started_at = time.monotonic() - report.seconds
    report.findings = [
        Finding(
            violation.invariant.capitalize(),
            f"on {violation.node} " * bool(violation.node) + f"at height {violation.height}",
            violation.detail,
        )
        for violation in violations
    ]
    report.latencies = [
        Latency(submission.group, submission.sent_at - started_at, submission.decided_at - submission.sent_at)
        for submission in submissions
        if submission.decided_at is not None and not submission.has_gap
    ]
    report.values = [Value(*value) for violation in violations[:1] for value in violation.values]
    for violation in violations:
        if found := next(
            (submission for submission in submissions if submission.marker.bundle_id in violation.detail), None
        ):
            report.bundle_id = found.marker.bundle_id
            report.bundle_history = list(_list_steps(found, started_at))
            report.values = report.values or [Value(*value) for value in violation.values]
            return


def _list_steps(submission: ChaosBundle, started_at: float) -> Iterator[str]:
    marker = submission.marker
    decision = submission.decision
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
