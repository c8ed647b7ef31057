"""The timing and mix of a load test's transactions.

The schedule is open-loop: a slow network does not delay it. Latency is measured from the scheduled time, which avoids
coordinated omission.

A bundle is an atomic group of legs, each a transaction on one rollup.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass

from sequencer.errors import LocalError

HOT_EVERY = 10
"""Every Nth bundle spends from one shared account, to create contention."""
ABORTING_EVERY = 10
"""Every Nth bundle has a false condition."""
MAX_RATE = 10_000
"""In transactions per second."""
MAX_TRANSACTIONS = 2_000_000


class TxKind(enum.Enum):
    """The shape of a transaction, which determines its expected outcome."""

    PLAIN = "plain"
    """A transaction with one leg."""
    BUNDLE = "bundle"
    """A bundle with two or three legs."""
    HOT = "hot"
    """A bundle whose first leg spends from the shared account."""
    ABORTING = "aborting"
    """A bundle with a false condition. This is the only kind that is expected to abort."""

    @property
    def is_bundle(self) -> bool:
        """Whether the transaction has several legs."""
        return self is not TxKind.PLAIN

    @property
    def must_commit(self) -> bool:
        return self is not TxKind.ABORTING


@dataclass(frozen=True, slots=True)
class ScheduledTx:
    """One transaction of the schedule."""

    number: int
    """Zero-based position in the schedule."""
    at_seconds: float
    """Send time, relative to the start of the run."""
    kind: TxKind
    sender: int
    """Index of the (account, channel) pair that sends the transaction."""


@dataclass(frozen=True, slots=True)
class LoadSchedule:
    """Spreads `rate` transactions per second evenly over `seconds`, rotating through `senders` senders."""

    rate: float
    seconds: float
    bundle_share: float
    senders: int

    def __post_init__(self) -> None:
        if not 0 < self.rate <= MAX_RATE:
            raise LocalError(f"--rate: must be positive and at most {MAX_RATE}, got {self.rate:g}")
        if not 0 < self.seconds * self.rate <= MAX_TRANSACTIONS:
            raise LocalError(
                f"--seconds: must be positive and yield at most {MAX_TRANSACTIONS} transactions, got {self.seconds:g}"
            )
        if not 0 <= self.bundle_share <= 1:
            raise LocalError(f"--bundles: expected a fraction between 0 and 1, got {self.bundle_share:g}")

    @property
    def count(self) -> int:
        """Total number of transactions."""
        return max(1, round(self.rate * self.seconds))

    def get(self, number: int) -> ScheduledTx:
        """Compute the transaction at position `number`."""
        return ScheduledTx(number, number / self.rate, self._get_kind(number), number % self.senders)

    def _get_kind(self, number: int) -> TxKind:
        # A bundle is due whenever the running total of `bundle_share` reaches a new integer.
        bundle = int((number + 1) * self.bundle_share)
        if bundle == int(number * self.bundle_share):
            return TxKind.PLAIN
        if bundle % ABORTING_EVERY == ABORTING_EVERY // 3:
            return TxKind.ABORTING
        return TxKind.HOT if bundle % HOT_EVERY == HOT_EVERY - 1 else TxKind.BUNDLE
