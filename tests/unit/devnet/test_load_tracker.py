"""The report of a load run adds up and does not flatter.

What is on its way ends in exactly one count, however often it was sent, refused or ordered.
"""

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

ENDS = 3


@pytest.fixture(scope="module")
def traffic() -> TrafficGenerator:
    drawn = generate_network(DevnetConfig(1, DEFAULT_ROLLUPS, 1, None))
    accounts = {account.name: Account(account.seed, account.name) for account in drawn.accounts}
    return TrafficGenerator(drawn.genesis, accounts, {name: [0] * 16 for name in accounts}, ENDS)


def launch(flights: TxTracker, traffic: TrafficGenerator, kind: TxKind) -> TrackedTx:
    """Send one transaction of this kind at second 0."""
    schedule = LoadSchedule(100, 10, 1.0 if kind.is_bundle else 0.0, len(traffic.senders))
    due = next(due for due in map(schedule.get, range(schedule.count)) if due.kind is kind)
    flight = flights.add(traffic.make(due, 1))
    flights.on_sent(flight, 0.0)
    return flight


def make_block(*transactions: tuple[TrackedTx, Status]) -> FinalBlock:
    listed = [
        FinalTransaction(flight.tx.signed.id, index, status, "") for index, (flight, status) in enumerate(transactions)
    ]
    return FinalBlock(5, 0, bytes(32), 6, tuple(listed))


@pytest.mark.parametrize(
    ("kind", "status", "is_right"),
    [
        (TxKind.PLAIN, Status.COMMIT, True),
        (TxKind.PLAIN, Status.ABORT, False),
        (TxKind.HOT, Status.ABORT, False),
        (TxKind.ABORTING, Status.ABORT, True),
        (TxKind.ABORTING, Status.COMMIT, False),
    ],
)
def test_outcome_is_compared_with_what_had_to_become(
    traffic: TrafficGenerator, kind: TxKind, status: Status, is_right: bool
) -> None:
    """A wrong outcome is a mismatch in either direction."""
    flights = TxTracker(ENDS)
    flights.on_final_block(make_block((launch(flights, traffic, kind), status)), 1.0)
    assert (flights.report.mismatches == []) == is_right


def test_copies_are_counted_once_as_final_and_as_duplicates(traffic: TrafficGenerator) -> None:
    """The first decision counts; further copies only show in the duplicates."""
    flights = TxTracker(ENDS)
    flight = launch(flights, traffic, TxKind.PLAIN)
    flights.on_final_block(make_block((flight, Status.COMMIT), (flight, Status.INADMISSIBLE)), 0.5)
    assert (flights.report.final, flights.report.ordered, flights.report.ordered_distinct) == (1, 2, 1)


def test_inadmissible_copy_alone_is_not_final(traffic: TrafficGenerator) -> None:
    """A copy that came before its sequence may be followed by one that counts."""
    flights = TxTracker(ENDS)
    flight = launch(flights, traffic, TxKind.PLAIN)
    flights.on_final_block(make_block((flight, Status.INADMISSIBLE)), 0.5)
    assert (flights.report.final, flights.report.unknown) == (0, 1)


def test_latency_runs_from_the_scheduled_time(traffic: TrafficGenerator) -> None:
    """A late sender does not make the network look fast."""
    flights = TxTracker(ENDS)
    flight = launch(flights, traffic, TxKind.PLAIN)
    flights.on_sent(flight, 0.9)
    flights.on_final_block(make_block((flight, Status.COMMIT)), 1.0)
    assert flights.report.latencies_ms == [1000.0]


def test_what_is_not_final_in_time_goes_to_the_next_end(traffic: TrafficGenerator) -> None:
    """After three seconds, and a bounded number of times."""
    flights = TxTracker(ENDS)
    flight = launch(flights, traffic, TxKind.PLAIN)
    first_end = flight.endpoint
    assert flights.reassign_overdue(RESEND_SECONDS) == []
    for sending in range(1, MAX_ATTEMPTS):
        now = sending * (RESEND_SECONDS + 0.1)
        assert flights.reassign_overdue(now) == [flight]
        assert flight.endpoint == (first_end + sending) % ENDS
        flights.on_sent(flight, now)
    assert flights.reassign_overdue(1_000.0) == []


@pytest.mark.parametrize(("is_answering", "is_sent_again"), [(True, False), (False, True)])
def test_what_an_end_holds_is_sent_again_only_if_that_end_is_silent(
    traffic: TrafficGenerator, is_answering: bool, is_sent_again: bool
) -> None:
    """A slow network is not crowded with copies; a dead end is replaced."""
    flights = TxTracker(ENDS)
    flight = launch(flights, traffic, TxKind.PLAIN)
    flights.on_accepted(flight)
    flights.on_probe(flight.endpoint, is_answering=is_answering)
    assert bool(flights.reassign_overdue(RESEND_SECONDS + 1)) is is_sent_again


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
def test_refused_by_all_is_rejected_and_held_somewhere_is_unknown(
    traffic: TrafficGenerator, reasons: list[str], rejected: int
) -> None:
    """A transaction that some node holds is never called rejected."""
    flights = TxTracker(ENDS)
    flight = launch(flights, traffic, TxKind.PLAIN)
    for reason in reasons:
        flights.on_rejected(flight, reason)
    flights.close()
    assert (flights.report.rejected, flights.report.unknown) == (rejected, 1 - rejected)


def test_sequence_used_after_resending_means_that_it_is_there(traffic: TrafficGenerator) -> None:
    """The first copy used the sequence; its block is only not seen yet."""
    flights = TxTracker(ENDS)
    flight = launch(flights, traffic, TxKind.PLAIN)
    flights.on_sent(flight, 4.0)
    flights.on_rejected(flight, "SEQUENCE_USED")
    assert not flights.is_done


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
def test_partial_is_what_differs_between_rollups_or_from_the_outcome(
    present: list[bool], status: Status | None, expected: bool
) -> None:
    """Marks in the state decide, not what a node says about the bundle."""
    assert is_partial(present, status) is expected


def test_report_fields_are_the_frozen_ones() -> None:
    """Programs rely on these names in the last line of `load --json`."""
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


def test_what_is_neither_final_nor_rejected_is_unknown() -> None:
    """Every transaction sent is in exactly one of the three counts."""
    report = LoadReport(sent=10, final=6, rejected=1)
    assert (report.unknown, report.is_clean) == (3, False)


def test_report_with_everything_as_it_had_to_be_is_clean() -> None:
    """Rejections and aborts are no broken promise by themselves."""
    assert LoadReport(sent=3, final=2, rejected=1, bundles_aborted=1).is_clean


@pytest.mark.parametrize("report", [LoadReport(bundles_partial=1), LoadReport(mismatches=["b committed"])])
def test_broken_promise_is_not_clean(report: LoadReport) -> None:
    """A partial bundle or a wrong outcome fails the run."""
    assert not report.is_clean


def test_duplicates_are_copies_beyond_the_first() -> None:
    """Of ten ordered items eight are distinct, so two are copies."""
    assert LoadReport(ordered=10, ordered_distinct=8).duplicates_pct == 20.0


def test_percentiles_are_values_that_occurred() -> None:
    """The nearest-rank percentile of 1..100 is the percent itself."""
    values = [float(value) for value in range(100, 0, -1)]
    assert [compute_percentile(values, percent) for percent in (1, 50, 99, 100)] == [1.0, 50.0, 99.0, 100.0]
    assert compute_percentile([], 50) is None
