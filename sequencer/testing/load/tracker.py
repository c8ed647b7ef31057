"""Check and count the outcomes of the load generator's transactions.

A transaction counts as final only when a verified block contains its outcome. All counts are weighted, so a transaction
with 120 data entries counts 120 times. Times are seconds on the caller's clock.
"""

from collections import Counter
from dataclasses import dataclass, field

from msgspec import Struct

from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest
from sequencer.sdk.verification.finality import FinalBlock
from sequencer.testing.load.traffic import LoadTx

MAX_MISMATCHES = 10
MISSED_DEADLINES = ("TIMEOUT", "SUSPENDED")
"""The reasons for which a bundle aborts if executors are late."""
_DECIDED = (Status.COMMIT, Status.ABORT)


@dataclass(slots=True)
class LoadReport:
    """The results of the transactions that were scheduled at `rate` during `seconds` from `started_at`."""

    rate: float
    seconds: float
    started_at: float = 0.0
    sent: int = 0
    final: int = 0
    """Transactions with a verified outcome, whether commit or abort."""
    timeouts: int = 0
    """The part of `final` that aborted because executors were late."""
    samples: int = 0
    """The number of measured latencies. It is below `final` if data entries share transactions."""
    final_in_time: int = 0
    """The part of `final` that was verified before the sending period ended."""
    first_final_at: float | None = None
    """The time of the first block with one of the outcomes."""
    first_final: int = 0
    """The part of `final` that was in that block."""
    last_final_at: float = 0.0
    rejections: Counter[str] = field(default_factory=Counter)
    """Transactions that no node accepted, by reason."""
    ordered: int = 0
    """Occurrences of the transactions in blocks, including duplicates."""
    duplicates: int = 0
    latencies_ms: Counter[float] = field(default_factory=Counter)
    """A histogram with a resolution of 0.1 ms."""
    accepted_latencies_ms: Counter[float] = field(default_factory=Counter)
    """A histogram of the latencies since a node accepted each transaction, which exclude the client's retries."""
    mismatches: list[str] = field(default_factory=list)
    """Descriptions of the first few transactions whose outcome was unexpected or could not be checked."""

    @property
    def rejected(self) -> int:
        return self.rejections.total()

    @property
    def unknown(self) -> int:
        """Transactions that are neither final nor rejected."""
        return self.sent - self.final - self.rejected

    @property
    def final_per_s(self) -> float:
        """The throughput. It excludes the backlog that became final after the sending period."""
        return round(self.final_in_time / self.seconds, 1)

    @property
    def steady_per_s(self) -> float | None:
        """The throughput between the first and the last outcomes. Latency does not lower it in a short run.

        It is None until outcomes have arrived at two different times.
        """
        if self.first_final_at is None or self.first_final_at == self.last_final_at:
            return None
        return round((self.final - self.first_final) / (self.last_final_at - self.first_final_at), 1)

    @property
    def goodput_per_s(self) -> float | None:
        """The part of `steady_per_s` that was decided on its merits, and not by a deadline.

        It is None while `steady_per_s` is.
        """
        if (steady_per_s := self.steady_per_s) is None:
            return None
        return round(steady_per_s * (self.final - self.timeouts) / self.final, 1)

    @property
    def duplicates_pct(self) -> float:
        """The percentage of the ordered transactions that had been ordered before."""
        if self.ordered:
            return round(100 * self.duplicates / self.ordered, 2)
        return 0.0

    @property
    def is_clean(self) -> bool:
        """Whether every transaction was rejected or had the expected outcome."""
        return self.unknown == 0 and not self.mismatches

    def get_latency_ms(self, percentile: int) -> float | None:
        """Return a nearest-rank percentile over all final transactions, or None if there are none."""
        return _find_percentile(self.latencies_ms, percentile)

    def add_mismatch(self, tx_id: Digest, problem: str) -> None:
        if len(self.mismatches) < MAX_MISMATCHES:
            self.mismatches.append(f"0x{tx_id.hex()} {problem}".rstrip())

    def to_json(self) -> dict[str, object]:
        return {
            "rate": self.rate,
            "seconds": self.seconds,
            "sent": self.sent,
            "final": self.final,
            "rejected": self.rejected,
            "unknown": self.unknown,
            "final_per_s": self.final_per_s,
            "p50_ms": self.get_latency_ms(50),
            "p99_ms": self.get_latency_ms(99),
            "accepted_p50_ms": _find_percentile(self.accepted_latencies_ms, 50),
            "duplicates_pct": self.duplicates_pct,
            "rejections": dict(self.rejections),
        }


def _find_percentile(histogram: Counter[float], percentile: int) -> float | None:
    rank = histogram.total() * percentile / 100
    for latency, count in sorted(histogram.items()):
        rank -= count
        if rank <= 0:
            return latency
    return None


class _Record(Struct, gc=False):
    report: LoadReport
    scheduled_at: float
    weight: int
    expected: Status
    is_rejected: bool = False
    is_ordered: bool = False
    status: Status | None = None


class TxTracker:
    """Follows transactions by id and adds their results to the report under which they were sent."""

    def __init__(self) -> None:
        self._records: dict[Digest, _Record] = {}
        self.height = 0
        """The height of the latest verified block."""

    def on_sent(self, tx: LoadTx, report: LoadReport, scheduled_at: float) -> None:
        """Count a new transaction, or a rejected one that fills another slot of the schedule."""
        record = _Record(report, scheduled_at, tx.weight, tx.expected)
        if previous := self._records.get(tx.id):
            record.is_ordered = previous.is_ordered
            record.status = previous.status
        self._records[tx.id] = record
        report.sent += tx.weight

    def on_rejected(self, tx: LoadTx, reason: str) -> None:
        record = self._records[tx.id]
        record.is_rejected = True
        record.report.rejections[reason] += tx.weight

    def add_time_since_acceptance(self, tx: LoadTx, seconds: float) -> None:
        """Record how long a final transaction took after a node had accepted it."""
        self._records[tx.id].report.accepted_latencies_ms[round(1_000 * seconds, 1)] += tx.weight

    def on_block(self, block: FinalBlock, now: float) -> None:
        """Record the outcomes and duplicates in a verified block."""
        self.height = block.height
        for transaction in block.transactions:
            record = self._records.get(transaction.item_id)
            if record is None:
                continue
            report = record.report
            # A plain transaction on an external rollup needs no verdict, so it succeeds by being published (A21).
            status = Status.COMMIT if transaction.status is Status.PUBLISHED else transaction.status
            if transaction.index is not None:
                report.ordered += record.weight
                report.duplicates += record.weight * record.is_ordered
                record.is_ordered = True
            if status not in _DECIDED:
                continue
            if record.is_rejected or record.status is not None:
                problem = "although it was rejected" if record.is_rejected else "twice"
                report.add_mismatch(transaction.item_id, f"was executed {problem}")
                continue
            record.status = status
            report.final += record.weight
            if transaction.reason.startswith(MISSED_DEADLINES):
                report.timeouts += record.weight
            report.samples += 1
            report.last_final_at = now
            if report.first_final_at in (None, now):
                report.first_final_at = now
                report.first_final += record.weight
            if now <= report.started_at + report.seconds:
                report.final_in_time += record.weight
            report.latencies_ms[round((now - record.scheduled_at) * 10_000) / 10] += record.weight
            if status is not record.expected:
                report.add_mismatch(transaction.item_id, f"became {status.name} {transaction.reason}")

    def get_status(self, tx_id: Digest) -> Status | None:
        """Return the verified outcome of a transaction, if it has one."""
        record = self._records.get(tx_id)
        return record.status if record else None
