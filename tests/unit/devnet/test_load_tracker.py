"""Retries, outcome checks and statistics of a load test."""

from __future__ import annotations

import pytest

from sequencer.devnet.load.runner import is_partial
from sequencer.devnet.load.schedule import LoadSchedule, TxKind
from sequencer.devnet.load.tracker import (
    MAX_ATTEMPTS,
    RESEND_SECONDS,
    LoadReport,
    TrackedTx,
    TxTracker,
    compute_percentile,
)
from sequencer.devnet.load.traffic import TrafficGenerator
from sequencer.devnet.network import DevnetConfig, generate_network
from sequencer.devnet.rollups import DEFAULT_ROLLUPS
from sequencer.sdk.builder import Account
from sequencer.sdk.finality import FinalBlock, FinalTransaction
from sequencer.types.outcome import Status

ENDPOINT_COUNT = 3


@pytest.fixture(scope="module")
def traffic() -> TrafficGenerator:
    network = generate_network(DevnetConfig(1, DEFAULT_ROLLUPS, 1, None))
    accounts = {account.name: Account(account.seed, account.name) for account in network.accounts}
    return TrafficGenerator(network.genesis, accounts, {name: [0] * 16 for name in accounts}, ENDPOINT_COUNT)


def send(tracker: TxTracker, traffic: TrafficGenerator, kind: TxKind) -> TrackedTx:
    """Send one transaction of this kind at second 0."""
    schedule = LoadSchedule(100, 10, 1.0 if kind.is_bundle else 0.0, len(traffic.senders))
    scheduled = next(scheduled for scheduled in map(schedule.get, range(schedule.count)) if scheduled.kind is kind)
    tracked = tracker.add(traffic.make(scheduled, 1))
    tracker.on_sent(tracked, 0.0)
    return tracked


def make_block(*transactions: tuple[TrackedTx, Status]) -> FinalBlock:
    listed = [
        FinalTransaction(tracked.tx.signed.id, index, status, "")
        for index, (tracked, status) in enumerate(transactions)
    ]
    return FinalBlock(5, 0, bytes(32), 6, tuple(listed))


@pytest.mark.parametrize(
    ("kind", "status", "is_expected"),
    [
        (TxKind.PLAIN, Status.COMMIT, True),
        (TxKind.PLAIN, Status.ABORT, False),
        (TxKind.HOT, Status.ABORT, False),
        (TxKind.ABORTING, Status.ABORT, True),
        (TxKind.ABORTING, Status.COMMIT, False),
    ],
)
def test_unexpected_commit_or_abort_is_a_mismatch(
    traffic: TrafficGenerator, kind: TxKind, status: Status, is_expected: bool
) -> None:
    tracker = TxTracker(ENDPOINT_COUNT)
    tracker.on_final_block(make_block((send(tracker, traffic, kind), status)), 1.0)
    assert (tracker.report.mismatches == []) == is_expected


def test_transaction_ordered_twice_is_final_once_and_counts_as_a_duplicate(traffic: TrafficGenerator) -> None:
    tracker = TxTracker(ENDPOINT_COUNT)
    tracked = send(tracker, traffic, TxKind.PLAIN)
    tracker.on_final_block(make_block((tracked, Status.COMMIT), (tracked, Status.INADMISSIBLE)), 0.5)
    assert (tracker.report.final, tracker.report.ordered, tracker.report.ordered_distinct) == (1, 2, 1)


def test_inadmissible_transaction_is_not_final(traffic: TrafficGenerator) -> None:
    tracker = TxTracker(ENDPOINT_COUNT)
    tracked = send(tracker, traffic, TxKind.PLAIN)
    tracker.on_final_block(make_block((tracked, Status.INADMISSIBLE)), 0.5)
    assert (tracker.report.final, tracker.report.unknown) == (0, 1)


def test_latency_is_measured_from_the_scheduled_time(traffic: TrafficGenerator) -> None:
    tracker = TxTracker(ENDPOINT_COUNT)
    tracked = send(tracker, traffic, TxKind.PLAIN)
    tracker.on_sent(tracked, 0.9)
    tracker.on_final_block(make_block((tracked, Status.COMMIT)), 1.0)
    assert tracker.report.latencies_ms == [1000.0]


def test_overdue_transaction_rotates_through_endpoints_up_to_the_attempt_limit(traffic: TrafficGenerator) -> None:
    tracker = TxTracker(ENDPOINT_COUNT)
    tracked = send(tracker, traffic, TxKind.PLAIN)
    first_endpoint = tracked.endpoint
    assert tracker.reassign_overdue(RESEND_SECONDS) == []
    for attempt in range(1, MAX_ATTEMPTS):
        now = attempt * (RESEND_SECONDS + 0.1)
        assert tracker.reassign_overdue(now) == [tracked]
        assert tracked.endpoint == (first_endpoint + attempt) % ENDPOINT_COUNT
        tracker.on_sent(tracked, now)
    assert tracker.reassign_overdue(1_000.0) == []


@pytest.mark.parametrize(("is_reachable", "is_sent_again"), [(True, False), (False, True)])
def test_accepted_transaction_is_resent_only_if_its_endpoint_is_unreachable(
    traffic: TrafficGenerator, is_reachable: bool, is_sent_again: bool
) -> None:
    tracker = TxTracker(ENDPOINT_COUNT)
    tracked = send(tracker, traffic, TxKind.PLAIN)
    tracker.on_accepted(tracked)
    tracker.on_probe(tracked.endpoint, is_reachable=is_reachable)
    assert bool(tracker.reassign_overdue(RESEND_SECONDS + 1)) is is_sent_again


@pytest.mark.parametrize(
    ("reasons", "rejected"),
    [
        (["UNFUNDED"], 1),
        (["QUEUE_FULL"], 1),
        (["SEQUENCE_USED"], 1),
        (["DUPLICATE"], 0),
        ([], 0),
    ],
)
def test_transaction_counts_as_rejected_only_if_no_node_may_hold_it(
    traffic: TrafficGenerator, reasons: list[str], rejected: int
) -> None:
    tracker = TxTracker(ENDPOINT_COUNT)
    tracked = send(tracker, traffic, TxKind.PLAIN)
    for reason in reasons:
        tracker.on_rejected(tracked, reason)
    tracker.close()
    assert (tracker.report.rejected, tracker.report.unknown) == (rejected, 1 - rejected)


def test_sequence_used_after_a_retry_keeps_the_transaction_outstanding(traffic: TrafficGenerator) -> None:
    tracker = TxTracker(ENDPOINT_COUNT)
    tracked = send(tracker, traffic, TxKind.PLAIN)
    tracker.on_sent(tracked, 4.0)
    tracker.on_rejected(tracked, "SEQUENCE_USED")
    assert not tracker.is_done


@pytest.mark.parametrize(
    ("present", "status", "expected"),
    [
        ([True, True], Status.COMMIT, False),
        ([False, False], Status.ABORT, False),
        ([False, False], None, False),
        ([True, True], None, False),
        ([True, False], Status.COMMIT, True),
        ([False, True], None, True),
        ([False, False], Status.COMMIT, True),
        ([True, True], Status.ABORT, True),
    ],
)
def test_bundle_is_partial_if_markers_disagree_with_each_other_or_the_outcome(
    present: list[bool], status: Status | None, expected: bool
) -> None:
    assert is_partial(present, status) is expected


def test_json_report_has_stable_fields() -> None:
    assert list(LoadReport().to_json()) == [
        "sent",
        "final",
        "rejected",
        "unknown",
        "bundles_committed",
        "bundles_aborted",
        "bundles_partial",
        "p50_ms",
        "p99_ms",
        "duplicates_pct",
    ]


def test_transactions_neither_final_nor_rejected_are_unknown() -> None:
    report = LoadReport(sent=10, final=6, rejected=1)
    assert (report.unknown, report.is_clean) == (3, False)


def test_rejections_and_expected_aborts_do_not_fail_the_run() -> None:
    assert LoadReport(sent=3, final=2, rejected=1, bundles_aborted=1).is_clean


@pytest.mark.parametrize("report", [LoadReport(bundles_partial=1), LoadReport(mismatches=["b committed"])])
def test_partial_bundle_or_mismatch_fails_the_run(report: LoadReport) -> None:
    assert not report.is_clean


def test_duplicate_percentage_excludes_first_occurrences() -> None:
    assert LoadReport(ordered=10, ordered_distinct=8).duplicates_pct == 20.0


def test_percentiles_use_the_nearest_rank() -> None:
    values = [float(value) for value in range(100, 0, -1)]
    assert [compute_percentile(values, percent) for percent in (1, 50, 99, 100)] == [1.0, 50.0, 99.0, 100.0]
    assert compute_percentile([], 50) is None
