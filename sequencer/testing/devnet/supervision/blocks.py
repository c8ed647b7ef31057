"""Summarize blocks for the devnet's live output.

`BlockSummarizer` reduces each block of the stream to a few counts. `BlockLog` formats the summaries and limits the
output rate, so that neither a busy nor an idle network floods the terminal.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from sequencer.api.errors import explain_abort
from sequencer.protocol.items.attestation import AttestationKind
from sequencer.protocol.items.item import ItemKind
from sequencer.protocol.items.leaves import decode_leg_leaf, get_envelope_kind
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, RollupId
from sequencer.sdk.finality import FinalBlock

MAX_LINES_PER_SECOND = 4
IDLE_SECONDS = 10.0
"""Interval between log lines while all blocks are empty."""
MAX_BUNDLES_SHOWN = 1
"""Number of bundles described individually in a log line."""
MAX_DESCRIBED_LEGS = 32
"""Bundles are described only in blocks with at most this many legs, because that takes an extra request."""
MAX_REASON_LENGTH = 100
MAX_PENDING_BUNDLES = 4_096
CERTIFICATE_KINDS = frozenset((*AttestationKind, ItemKind.INBOX))
"""Item kinds that executors or validators certify. They are counted separately from transactions."""


@dataclass(frozen=True, slots=True)
class BlockSummary:
    """Counts of the items that one block ordered or decided."""

    height: int
    items_by_rollup: tuple[tuple[str, int], ...]
    committed: int
    """Bundles and message deliveries committed in this block, including those ordered earlier."""
    aborted: int
    inadmissible: int
    """Bundles and message deliveries that were ordered but failed the admission checks."""
    pending: int
    """Bundles ordered in this block that await an external rollup's verdict."""
    certificates: int
    """Executor certificates (verdicts, roots and heartbeats) and segments of the L1 inbox that took effect."""
    bundles: tuple[str, ...]
    """Short descriptions of multi-leg bundles decided in this block. Under load, most or all are omitted."""
    transactions: tuple[str, ...] = ()
    """A line for each Ethereum transaction, if the reporter shows them."""

    @property
    def is_empty(self) -> bool:
        """Whether the block has no activity apart from executor certificates."""
        return self.committed + self.aborted + self.inadmissible + self.pending == 0

    def to_json(self) -> dict[str, object]:
        """Return the `block` event of `devnet --json`."""
        return {
            "event": "block",
            "height": self.height,
            "items": dict(self.items_by_rollup),
            "committed": self.committed,
            "aborted": self.aborted,
            "inadmissible": self.inadmissible,
            "pending": self.pending,
            "certificates": self.certificates,
            "bundles": list(self.bundles),
        }


class BlockSummarizer:
    """Summarizes consecutive blocks, tracking bundles that are ordered in one block and decided in a later one."""

    def __init__(self, rollup_names: Mapping[RollupId, str]) -> None:
        self._rollup_names = rollup_names
        self._pending: OrderedDict[Digest, str] = OrderedDict()
        """Rollup names (`alpha+beta`) of undecided multi-leg bundles, by bundle id, oldest first."""

    def summarize(self, block: FinalBlock, legs: Mapping[RollupId, Iterable[bytes]]) -> BlockSummary:
        """Count a block's outcomes. Its bundles are described only if `legs` has their Merkle leaves."""
        self._track_bundles(legs)
        certificates = _find_certificates(block)
        statuses = Counter(tx.status for tx in block.transactions if tx.index not in certificates)
        return BlockSummary(
            block.height,
            tuple((self._rollup_names[rollup], count) for rollup, count in _count_legs(block).items()),
            statuses[Status.COMMIT],
            statuses[Status.ABORT],
            statuses[Status.INADMISSIBLE],
            statuses[Status.PENDING],
            sum(block.transactions[index].status is Status.COMMIT for index in certificates),
            tuple(self._describe_bundles(block)),
        )

    def _track_bundles(self, legs: Mapping[RollupId, Iterable[bytes]]) -> None:
        rollups: dict[Digest, list[str]] = {}
        for rollup, leaves in legs.items():
            for leg in map(decode_leg_leaf, leaves):
                if leg.leg_count > 1:
                    rollups.setdefault(leg.bundle_id, []).append(self._rollup_names[rollup])
        for bundle, names in rollups.items():
            self._pending.setdefault(bundle, "+".join(dict.fromkeys(names)))
        while len(self._pending) > MAX_PENDING_BUNDLES:
            self._pending.popitem(last=False)

    def _describe_bundles(self, block: FinalBlock) -> Iterator[str]:
        """Yield text such as `9a31c2… alpha+beta committed` for each decided multi-leg bundle."""
        for tx in block.transactions:
            if tx.item_id in self._pending and tx.status in (Status.COMMIT, Status.ABORT):
                reason = explain_abort(tx.reason)[:MAX_REASON_LENGTH] if tx.status is Status.ABORT else None
                outcome = "committed" if reason is None else f"aborted: {reason}"
                yield f"{tx.item_id.hex()[:6]}… {self._pending.pop(tx.item_id)} {outcome}"


def has_bundles_to_describe(block: FinalBlock) -> bool:
    """Return whether a block is small and has more legs than transactions."""
    legs = sum(_count_legs(block).values())
    return legs <= MAX_DESCRIBED_LEGS and legs > len(block.leaves) - len(_find_certificates(block))


def _count_legs(block: FinalBlock) -> dict[RollupId, int]:
    return {entry.namespace: entry.leaf_count for entry in block.entries if entry.namespace != SYSTEM_NAMESPACE}


def _find_certificates(block: FinalBlock) -> set[int]:
    """Return the indices of the block's executor certificates."""
    return {index for index, leaf in enumerate(block.leaves) if get_envelope_kind(leaf) in CERTIFICATE_KINDS}


def format_block(timestamp: str, summary: BlockSummary) -> str:
    """Format the log line of a non-empty block."""
    items = "  ".join(f"{name}:{count}" for name, count in summary.items_by_rollup)
    counts = ", ".join(
        f"{count} {label}"
        for count, label in (
            (summary.committed, "committed"),
            (summary.aborted, "aborted"),
            (summary.inadmissible, "inadmissible"),
            (summary.pending, "pending"),
        )
        if count
    )
    shown = "".join(f"   bundle {text}" for text in summary.bundles[:MAX_BUNDLES_SHOWN])
    more = len(summary.bundles) - MAX_BUNDLES_SHOWN
    return f" {timestamp}  #{summary.height:<6} {items}   {counts}{shown}{f'   +{more} bundles' if more > 0 else ''}"


@dataclass(slots=True)
class BlockLog:
    """Formats at most `MAX_LINES_PER_SECOND` blocks per second and reports the rest as a count.

    A block with descriptions of Ethereum transactions is always shown.
    """

    shows_idle: bool = True
    _window_start: float = float("-inf")
    _lines_in_window: int = 0
    _idle: int = 0
    _idle_since: float = 0.0
    _suppressed: int = 0

    def on_block(self, summary: BlockSummary, now: float, timestamp: str) -> list[str]:
        """Return the lines to print for a block. `now` is monotonic time in seconds; `timestamp` is for display."""
        lines = self._open_window(now, timestamp)
        if summary.is_empty:
            return lines + self._on_empty(summary, now, timestamp) if self.shows_idle else lines
        self._idle = 0
        if summary.transactions:
            return [*lines, format_block(timestamp, summary), *(f"    {line}" for line in summary.transactions)]
        if self._lines_in_window >= MAX_LINES_PER_SECOND:
            self._suppressed += 1
            return lines
        self._lines_in_window += 1
        return [*lines, format_block(timestamp, summary)]

    def _open_window(self, now: float, timestamp: str) -> list[str]:
        """Start a new one-second window if one is due, and report the blocks suppressed in the previous window."""
        if now - self._window_start < 1.0:
            return []
        count, self._suppressed = self._suppressed, 0
        self._window_start, self._lines_in_window = now, 1 if count else 0
        return [f" {timestamp}  +{count} blocks"] if count else []

    def _on_empty(self, summary: BlockSummary, now: float, timestamp: str) -> list[str]:
        if self._idle == 0:
            self._idle_since = now
        self._idle += 1
        if now - self._idle_since < IDLE_SECONDS:
            return []
        idle, self._idle = self._idle, 0
        return [f" {timestamp}  #{summary.height:<6} idle: {idle} empty blocks"]
