"""Keep track of what is on its way: sent, sent again, refused, final.

Count what became of a run, and say whether every promise was kept.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from sequencer.devnet.load.traffic import LoadTx
from sequencer.sdk.finality import FinalBlock
from sequencer.types.outcome import Status


@dataclass(slots=True)
class LoadReport:
    """The counts that `load` ends with; `final + rejected + unknown = sent`."""

    sent: int = 0
    final: int = 0
    """Proven final to this client, with any outcome."""
    rejected: int = 0
    """Refused at admission, with a reason, and not final afterwards."""
    bundles_committed: int = 0
    bundles_aborted: int = 0
    bundles_partial: int = 0
    """Bundles of which one rollup shows an effect and another does not, or that contradict their outcome."""
    ordered: int = 0
    """Items of this run found in blocks, copies included."""
    ordered_distinct: int = 0
    """Distinct items of this run found in blocks."""
    latencies_ms: list[float] = field(default_factory=list)
    mismatches: list[str] = field(default_factory=list)
    """One sentence for each transaction that did not become what it had to."""

    @property
    def unknown(self) -> int:
        """Sent, neither final nor refused when the client stopped waiting."""
        return self.sent - self.final - self.rejected

    @property
    def duplicates_pct(self) -> float:
        """Ordered copies beyond the first, in percent of what was ordered."""
        return 100 * (self.ordered - self.ordered_distinct) / self.ordered if self.ordered else 0.0

    @property
    def is_clean(self) -> bool:
        """Whether nothing is unknown, partial or other than it had to be."""
        return self.unknown == 0 and self.bundles_partial == 0 and not self.mismatches

    def to_json(self) -> dict[str, object]:
        """Return the frozen fields of `load --json`."""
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
    """Return the smallest value that `percent` of the values do not exceed, to 0.1; None without values."""
    if not values:
        return None
    ordered = sorted(values)
    return round(ordered[max(0, -(-len(ordered) * percent // 100) - 1)], 1)


RESEND_SECONDS = 3.0
"""What is not final so long after it was sent, and rests with no end that answers, goes to the next one.

What a living end holds is not sent again: a crowded network would only be crowded more.
"""
MAX_ATTEMPTS = 4
"""Times that one transaction is sent; then only waited for."""


@dataclass(slots=True)
class TrackedTx:
    """One transaction from the moment it is due."""

    tx: LoadTx
    endpoint: int
    """Where it goes next."""
    sent_at: float = 0.0
    """Of the run's clock, in seconds; the last time."""
    attempts: int = 0
    was_accepted: bool = False
    """Whether an end has ever taken it in; then it may still become final, however long it takes."""
    is_held_by_endpoint: bool = False
    """Whether the end that it was sent to last holds it."""
    rejection: str = ""
    """Reason of the newest refusal; empty if none."""
    status: Status | None = None
    """Proven outcome; None until it is final."""
    height: int = 0
    """Height of the proven outcome; 0 until then."""


@dataclass(slots=True)
class TxTracker:
    """All transactions of one run, by id; time is given by the caller, in seconds from its start."""

    endpoint_count: int
    report: LoadReport = field(default_factory=LoadReport)
    _flights: dict[bytes, TrackedTx] = field(default_factory=dict)
    _open: dict[bytes, TrackedTx] = field(default_factory=dict)
    """Those that are not final yet."""
    _ordered: set[bytes] = field(default_factory=set)
    _silent_ends: set[int] = field(default_factory=set)
    """Ends that did not answer the last time they were asked."""

    def add(self, shipment: LoadTx) -> TrackedTx:
        """Count a new transaction as sent."""
        flight = TrackedTx(shipment, shipment.endpoint)
        self._flights[shipment.signed.id] = self._open[shipment.signed.id] = flight
        self.report.sent += 1
        return flight

    def on_sent(self, flight: TrackedTx, now: float) -> None:
        """Note that it leaves now."""
        flight.sent_at = now
        flight.attempts += 1
        flight.is_held_by_endpoint = False

    def on_rejected(self, flight: TrackedTx, reason: str) -> None:
        """Note why an end did not take it; what was sent before and is there already counts as taken."""
        is_there = reason == "DUPLICATE" or (reason == "SEQUENCE_USED" and flight.attempts > 1)
        if is_there:
            self.on_accepted(flight)
        flight.rejection = "" if is_there else reason

    def on_accepted(self, flight: TrackedTx) -> None:
        """Note that its end holds it."""
        flight.was_accepted = flight.is_held_by_endpoint = True

    def on_probe(self, end: int, *, is_answering: bool) -> None:
        """Note whether an end answers."""
        if is_answering:
            self._silent_ends.discard(end)
        else:
            self._silent_ends.add(end)

    def on_final_block(self, block: FinalBlock, now: float) -> None:
        """Count the transactions of this run that the block makes final, and copies of them."""
        for transaction in block.transactions:
            flight = self._flights.get(transaction.item_id)
            if flight is None:
                continue
            self.report.ordered += transaction.index is not None
            self._ordered.add(transaction.item_id)
            self.report.ordered_distinct = len(self._ordered)
            if transaction.status in (Status.COMMIT, Status.ABORT) and flight.status is None:
                flight.height = block.height
                self._on_final(flight, transaction.status, transaction.reason, now)

    def _on_final(self, flight: TrackedTx, status: Status, reason: str, now: float) -> None:
        due = flight.tx.scheduled
        flight.status = status
        del self._open[flight.tx.signed.id]
        self.report.final += 1
        self.report.latencies_ms.append((now - due.at_seconds) * 1000)
        is_committed = status is Status.COMMIT
        if due.kind.is_bundle:
            self.report.bundles_committed += is_committed
            self.report.bundles_aborted += not is_committed
        if is_committed != due.kind.must_commit:
            self.report.mismatches.append(
                f"{due.kind.value} {flight.tx.signed.id.hex()[:12]} became {status.name} {reason}".rstrip()
            )

    def reassign_overdue(self, now: float) -> list[TrackedTx]:
        """Return those that shall be sent again now, each to its next end."""
        overdue = [
            flight
            for flight in self._open.values()
            if 0 < flight.attempts < MAX_ATTEMPTS
            and now - flight.sent_at > RESEND_SECONDS
            and not (flight.is_held_by_endpoint and flight.endpoint not in self._silent_ends)
        ]
        for flight in overdue:
            flight.endpoint = (flight.endpoint + 1) % self.endpoint_count
        return overdue

    def close(self) -> None:
        """Count as rejected what no end took and every answer refused."""
        self.report.rejected = sum(1 for flight in self._open.values() if _is_rejected(flight))

    @property
    def is_done(self) -> bool:
        """Whether nothing is on its way that may still become final."""
        return all(_is_rejected(flight) and flight.rejection != "QUEUE_FULL" for flight in self._open.values())

    def get_bundles(self) -> Iterable[TrackedTx]:
        """Return every bundle sent, whatever became of it."""
        return [flight for flight in self._flights.values() if flight.tx.scheduled.kind.is_bundle]


def _is_rejected(flight: TrackedTx) -> bool:
    return bool(flight.rejection) and not flight.was_accepted
