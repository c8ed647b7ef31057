"""Summarize blocks for the devnet's live output.

`BlockSummarizer` reduces each block from the RPC API to a few counts. `BlockLog` formats the summaries and limits the
output rate, so that neither a busy nor an idle network floods the terminal.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from sequencer.types.attestation import AttestationKind
from sequencer.types.leaves import decode_leg_leaf, get_envelope_kind
from sequencer.types.primitives import SYSTEM_NAMESPACE

MAX_LINES_PER_SECOND = 4
IDLE_SECONDS = 10.0
"""Interval between log lines while all blocks are empty."""
MAX_BUNDLES_SHOWN = 1
"""Number of bundles described individually in a log line."""
MAX_REASON_LENGTH = 60
MAX_PENDING_BUNDLES = 4_096
CERTIFICATE_KINDS = frozenset(AttestationKind)
"""Item kinds that executors submit. They are counted separately from transactions."""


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
    """Executor certificates (verdicts, roots and heartbeats) that took effect."""
    bundles: tuple[str, ...]
    """A short description of each multi-leg bundle decided in this block."""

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

    def __init__(self) -> None:
        self._pending: OrderedDict[str, str] = OrderedDict()
        """Rollup names (`alpha+beta`) of undecided multi-leg bundles, by bundle id, oldest first."""

    def summarize(self, block: Mapping[str, Any]) -> BlockSummary:
        """Summarize one block of a `seq_getBlocks` response."""
        transactions, certificates = _partition_statuses(block)
        entries = [entry for entry in block["rollups"] if entry["id"] != SYSTEM_NAMESPACE and entry["leaves"]]
        self._track_bundles(entries)
        outcomes = [outcome["outcome"] for outcome in block["outcomes"]]
        return BlockSummary(
            block["height"],
            tuple((entry["rollup"], len(entry["leaves"])) for entry in entries),
            outcomes.count("COMMIT"),
            outcomes.count("ABORT"),
            transactions.count("inadmissible"),
            transactions.count("pending"),
            certificates.count("committed"),
            tuple(self._describe_bundles(block["outcomes"])),
        )

    def _track_bundles(self, entries: Sequence[Mapping[str, Any]]) -> None:
        rollups: dict[str, list[str]] = {}
        for entry in entries:
            for leaf in entry["leaves"]:
                bundle_id, _, leg_count, _ = decode_leg_leaf(bytes.fromhex(leaf[2:]))
                if leg_count > 1:
                    rollups.setdefault(f"0x{bundle_id.hex()}", []).append(entry["rollup"])
        for bundle, names in rollups.items():
            self._pending.setdefault(bundle, "+".join(dict.fromkeys(names)))
        while len(self._pending) > MAX_PENDING_BUNDLES:
            self._pending.popitem(last=False)

    def _describe_bundles(self, outcomes: Sequence[Mapping[str, Any]]) -> Iterator[str]:
        """Yield text such as `9a31c2… alpha+beta committed` for each decided multi-leg bundle."""
        for outcome in outcomes:
            names = self._pending.pop(outcome["id"], None)
            if names is not None:
                label = "committed" if outcome["outcome"] == "COMMIT" else "aborted"
                reason = f": {outcome['reason'][:MAX_REASON_LENGTH]}" if outcome["reason"] else ""
                yield f"{outcome['id'][2:8]}… {names} {label}{reason}"


def _partition_statuses(block: Mapping[str, Any]) -> tuple[list[str], list[str]]:
    """Return the statuses of the block's transactions and of its executor certificates."""
    envelopes = [leaf for entry in block["rollups"] if entry["id"] == SYSTEM_NAMESPACE for leaf in entry["leaves"]]
    transactions: list[str] = []
    certificates: list[str] = []
    for leaf, result in zip(envelopes, block["results"], strict=True):
        is_certificate = get_envelope_kind(bytes.fromhex(leaf[2:])) in CERTIFICATE_KINDS
        (certificates if is_certificate else transactions).append(result["status"])
    return transactions, certificates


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
    """Formats at most `MAX_LINES_PER_SECOND` blocks per second and reports the rest as a count."""

    _window_start: float = float("-inf")
    _lines_in_window: int = 0
    _idle: int = 0
    _idle_since: float = 0.0
    _suppressed: int = 0

    def on_block(self, summary: BlockSummary, now: float, timestamp: str) -> list[str]:
        """Return the lines to print for a block. `now` is monotonic time in seconds; `timestamp` is for display."""
        lines = self._open_window(now, timestamp)
        if summary.is_empty:
            return lines + self._on_empty(summary, now, timestamp)
        self._idle = 0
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
