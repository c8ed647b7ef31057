"""Track a load test's transactions from submission to finality.

The runner reports submissions, responses and final blocks to `TxTracker`, which chooses the transactions to retry and
accumulates a `LoadReport`. This module performs no I/O.

A bundle is an atomic group of legs, each a transaction on one rollup.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from sequencer.devnet.load.traffic import LoadTx
from sequencer.sdk.finality import FinalBlock
from sequencer.types.outcome import Status

RESEND_SECONDS = 3.0
MAX_ATTEMPTS = 4


@dataclass(slots=True)
class LoadReport:
    """The results of a load test. `final + rejected + unknown` equals `sent`."""

    sent: int = 0
    final: int = 0
    """Transactions with a verified outcome, whether commit or abort."""
    rejected: int = 0
    """Transactions that were rejected and that no endpoint accepted."""
    bundles_committed: int = 0
    bundles_aborted: int = 0
    bundles_partial: int = 0
    """Bundles whose effects differ between rollups or contradict their outcome."""
    ordered: int = 0
    """Occurrences of this run's transactions in blocks, including duplicates."""
    ordered_distinct: int = 0
    latencies_ms: list[float] = field(default_factory=list)
    mismatches: list[str] = field(default_factory=list)
    """Descriptions of transactions whose outcome was unexpected or could not be checked."""

    @property
    def unknown(self) -> int:
        """Transactions that were neither final nor rejected when the run ended."""
        return self.sent - self.final - self.rejected

    @property
    def duplicates_pct(self) -> float:
        """Percentage of the ordered transactions that were duplicates."""
        return 100 * (self.ordered - self.ordered_distinct) / self.ordered if self.ordered else 0.0

    @property
    def is_clean(self) -> bool:
        """Whether the run had no unknown transactions, partial bundles or unexpected outcomes."""
        return self.unknown == 0 and self.bundles_partial == 0 and not self.mismatches

    def to_json(self) -> dict[str, object]:
        """Return the result object of `load --json`."""
        return {
            "sent": self.sent,
            "final": self.final,
            "rejected": self.rejected,
            "unknown": self.unknown,
            "bundles_committed": self.bundles_committed,
            "bundles_aborted": self.bundles_aborted,
            "bundles_partial": self.bundles_partial,
            "p50_ms": compute_percentile(self.latencies_ms, 50),
            "p99_ms": compute_percentile(self.latencies_ms, 99),
            "duplicates_pct": round(self.duplicates_pct, 2),
        }


def compute_percentile(values: Sequence[float], percent: int) -> float | None:
    """Return the nearest-rank percentile rounded to one decimal, or None if there are no values."""
    if not values:
        return None
    ordered = sorted(values)
    return round(ordered[max(0, -(-len(ordered) * percent // 100) - 1)], 1)


@dataclass(slots=True)
class TrackedTx:
    """The submission state of one transaction."""

    tx: LoadTx
    endpoint: int
    """Index of the endpoint for the current attempt."""
    sent_at: float = 0.0
    """Time of the latest attempt."""
    attempts: int = 0
    was_accepted: bool = False
    """Whether any endpoint ever accepted the transaction, in which case it can still become final."""
    is_held_by_endpoint: bool = False
    """Whether the latest attempt was accepted."""
    rejection: str = ""
    """Reason code of the latest rejection, if any."""
    status: Status | None = None
    """The verified outcome, once the transaction is final."""
    height: int = 0
    """Height at which the outcome was decided, or 0 before then."""


@dataclass(slots=True)
class TxTracker:
    """Tracks transactions by id. All times are seconds since the start of the run."""

    endpoint_count: int
    report: LoadReport = field(default_factory=LoadReport)
    _transactions: dict[bytes, TrackedTx] = field(default_factory=dict)
    _outstanding: dict[bytes, TrackedTx] = field(default_factory=dict)
    """Transactions that are not final yet."""
    _ordered: set[bytes] = field(default_factory=set)
    _unreachable: set[int] = field(default_factory=set)

    def add(self, tx: LoadTx) -> TrackedTx:
        """Start tracking a transaction and count it as sent."""
        tracked = TrackedTx(tx, tx.endpoint)
        self._transactions[tx.signed.id] = self._outstanding[tx.signed.id] = tracked
        self.report.sent += 1
        return tracked

    def on_sent(self, tracked: TrackedTx, now: float) -> None:
        tracked.sent_at = now
        tracked.attempts += 1
        tracked.is_held_by_endpoint = False

    def on_rejected(self, tracked: TrackedTx, reason: str) -> None:
        """Record a rejection, unless its reason shows that the network already has the transaction."""
        is_known = reason == "DUPLICATE" or (reason == "SEQUENCE_USED" and tracked.attempts > 1)
        if is_known:
            self.on_accepted(tracked)
        tracked.rejection = "" if is_known else reason

    def on_accepted(self, tracked: TrackedTx) -> None:
        tracked.was_accepted = tracked.is_held_by_endpoint = True

    def on_probe(self, endpoint: int, *, is_reachable: bool) -> None:
        """Record the result of an endpoint's health check."""
        if is_reachable:
            self._unreachable.discard(endpoint)
        else:
            self._unreachable.add(endpoint)

    def on_final_block(self, block: FinalBlock, now: float) -> None:
        """Record the outcomes and duplicates of this run's transactions in a final block."""
        for transaction in block.transactions:
            tracked = self._transactions.get(transaction.item_id)
            if tracked is None:
                continue
            self.report.ordered += transaction.index is not None
            self._ordered.add(transaction.item_id)
            self.report.ordered_distinct = len(self._ordered)
            if transaction.status in (Status.COMMIT, Status.ABORT) and tracked.status is None:
                tracked.height = block.height
                self._on_final(tracked, transaction.status, transaction.reason, now)

    def _on_final(self, tracked: TrackedTx, status: Status, reason: str, now: float) -> None:
        scheduled = tracked.tx.scheduled
        tracked.status = status
        del self._outstanding[tracked.tx.signed.id]
        self.report.final += 1
        self.report.latencies_ms.append((now - scheduled.at_seconds) * 1000)
        is_committed = status is Status.COMMIT
        if scheduled.kind.is_bundle:
            self.report.bundles_committed += is_committed
            self.report.bundles_aborted += not is_committed
        if is_committed != scheduled.kind.must_commit:
            self.report.mismatches.append(
                f"{scheduled.kind.value} {tracked.tx.signed.id.hex()[:12]} became {status.name} {reason}".rstrip()
            )

    def reassign_overdue(self, now: float) -> list[TrackedTx]:
        """Assign overdue transactions to their next endpoint and return them for resending.

        A transaction held by a reachable endpoint is not resent, because duplicates would worsen congestion.
        """
        overdue = [
            tracked
            for tracked in self._outstanding.values()
            if 0 < tracked.attempts < MAX_ATTEMPTS
            and now - tracked.sent_at > RESEND_SECONDS
            and not (tracked.is_held_by_endpoint and tracked.endpoint not in self._unreachable)
        ]
        for tracked in overdue:
            tracked.endpoint = (tracked.endpoint + 1) % self.endpoint_count
        return overdue

    def close(self) -> None:
        """Count the rejected transactions at the end of the run."""
        self.report.rejected = sum(1 for tracked in self._outstanding.values() if _is_rejected(tracked))

    @property
    def is_done(self) -> bool:
        """Whether every transaction is final or was rejected for a reason other than a full queue."""
        return all(
            _is_rejected(tracked) and tracked.rejection != "QUEUE_FULL" for tracked in self._outstanding.values()
        )

    def get_bundles(self) -> Iterable[TrackedTx]:
        """Return all multi-leg transactions, including those without an outcome."""
        return [tracked for tracked in self._transactions.values() if tracked.tx.scheduled.kind.is_bundle]


def _is_rejected(tracked: TrackedTx) -> bool:
    return bool(tracked.rejection) and not tracked.was_accepted
