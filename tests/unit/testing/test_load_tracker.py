"""Outcome checks and statistics of the load generator."""

from collections import Counter

import pytest

from sequencer.protocol.items.outcome import Status
from sequencer.sdk.verification.finality import FinalBlock, FinalTransaction
from sequencer.testing.load.tracker import LoadReport, TxTracker
from sequencer.testing.load.traffic import LoadTx


class Harness:
    def __init__(self) -> None:
        self.tracker = TxTracker()
        self.report = LoadReport(rate=10, seconds=2)

    def send(self, at: float = 0, weight: int = 1, expected: Status = Status.COMMIT) -> LoadTx:
        number = self.report.sent
        tx = LoadTx(number, b"", number.to_bytes(32, "big"), bytes(32), 0, number, weight, expected)
        self.tracker.on_sent(tx, self.report, at)
        return tx

    def finalize(self, tx: LoadTx, status: Status = Status.COMMIT, at: float = 1, index: int | None = 0) -> None:
        self.tracker.on_block(FinalBlock(5, 0, bytes(32), 5, (FinalTransaction(tx.id, index, status, ""),)), at)


@pytest.fixture
def run() -> Harness:
    return Harness()


@pytest.mark.parametrize("expected", [Status.COMMIT, Status.ABORT])
@pytest.mark.parametrize("status", [Status.COMMIT, Status.ABORT])
def test_only_the_expected_outcome_is_clean(run: Harness, expected: Status, status: Status) -> None:
    run.finalize(run.send(expected=expected), status)
    assert run.report.is_clean == (status is expected)


def test_transaction_ordered_twice_is_final_once_and_counts_as_a_duplicate(run: Harness) -> None:
    tx = run.send()
    run.finalize(tx)
    run.finalize(tx, Status.INADMISSIBLE)
    assert (run.report.final, run.report.duplicates_pct, run.report.is_clean) == (1, 50, True)


def test_outcome_in_a_later_block_is_not_a_duplicate(run: Harness) -> None:
    tx = run.send()
    run.finalize(tx, Status.PENDING)
    run.finalize(tx, index=None)
    assert (run.report.final, run.report.duplicates_pct) == (1, 0)


def test_timeouts_count_as_final_but_not_towards_the_goodput(run: Harness) -> None:
    for second, reason in enumerate(("NO:left", "NO:right", "TIMEOUT", "SUSPENDED:left")):
        transaction = FinalTransaction(run.send(expected=Status.ABORT).id, None, Status.ABORT, reason)
        run.tracker.on_block(FinalBlock(5, 0, bytes(32), 5, (transaction,)), second)
    assert (run.report.final, run.report.timeouts) == (4, 2)
    assert (run.report.steady_per_s, run.report.goodput_per_s) == (1, 0.5)


def test_second_execution_fails_the_run(run: Harness) -> None:
    tx = run.send()
    run.finalize(tx)
    run.finalize(tx)
    assert (run.report.final, run.report.is_clean) == (1, False)


def test_rejection_fails_the_run_only_if_the_transaction_executes(run: Harness) -> None:
    tx = run.send()
    run.tracker.on_rejected(tx, "DEADLINE")
    assert run.report.is_clean
    run.finalize(tx)
    assert (run.report.final, run.report.is_clean) == (0, False)


def test_inadmissible_transaction_is_unknown(run: Harness) -> None:
    run.finalize(run.send(), Status.INADMISSIBLE)
    assert (run.report.final, run.report.unknown, run.report.is_clean) == (0, 1, False)


def test_reused_transaction_leaves_its_first_slot_rejected(run: Harness) -> None:
    tx = run.send()
    run.tracker.on_rejected(tx, "DEADLINE")
    run.tracker.on_sent(tx, run.report, 0.75)
    run.finalize(tx)
    assert (run.report.sent, run.report.final, run.report.rejected, run.report.get_latency_ms(50)) == (2, 1, 1, 250)


def test_drained_backlog_counts_for_latency_but_not_for_throughput(run: Harness) -> None:
    run.finalize(run.send(at=0, weight=120), at=1)
    run.finalize(run.send(at=1, weight=30), at=9)
    assert (run.report.final, run.report.final_per_s) == (150, 60)
    assert (run.report.get_latency_ms(80), run.report.get_latency_ms(81)) == (1_000, 8_000)


def test_percentiles_use_the_nearest_rank() -> None:
    report = LoadReport(1, 1, latencies_ms=Counter(range(100, 0, -1)))
    assert [report.get_latency_ms(percentile) for percentile in (1, 50, 99, 100)] == [1, 50, 99, 100]
    assert LoadReport(1, 1).get_latency_ms(50) is None
