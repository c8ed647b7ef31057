"""Tell the whole course of one bundle: ordered where, who said what, decided when and why.

What this node only remembers (what was expected and found, who waited for whom, what took whose
place) may be missing; the rest follows from the log and survives every restart.
"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.api.results import BundleStatus
from sequencer.execution.engine.explanations import Wait
from sequencer.execution.vm.interface import LegFailure
from sequencer.mempool.tables import DroppedTx, DropReason
from sequencer.types.attestation import ExecutorCertificate
from sequencer.types.bundle import Bundle
from sequencer.types.executed import Decision
from sequencer.types.leaves import ExecutionEntry
from sequencer.types.outcome import ItemResult, Reason, Status
from sequencer.types.primitives import Digest, Height


@dataclass(frozen=True, slots=True)
class OrderedCertificate:
    """A certificate of the log about the bundle, with its place. # A9"""

    height: Height
    index: int
    item_id: Digest
    certificate: ExecutorCertificate
    result: ItemResult


@dataclass(frozen=True, slots=True)
class BundleTrace:
    """All that a node can tell of one bundle."""

    bundle_id: Digest
    bundle: Bundle | None = None
    """None if it is not held and its block is pruned."""
    height: Height | None = None
    """Where it was ordered."""
    result: ItemResult | None = None
    """What it came to; PENDING until it is decided."""
    decided_height: Height | None = None
    deadline: Height | None = None
    """Height at whose end it is decided at the latest; of what is ordered only."""
    dropped: DroppedTx | None = None
    """How it left this node's mempool without having been ordered."""
    decision: Decision | None = None
    roots: tuple[ExecutionEntry, ...] = ()
    """Of the rollups that it touches, as they stand under the commitment of the height that decided it."""
    certificates: tuple[OrderedCertificate, ...] = ()
    """In log order."""
    waits: tuple[Wait, ...] = ()
    failures: tuple[LegFailure, ...] = ()
    """What rollups expected and found, as far as this node executed them."""

    @property
    def status(self) -> BundleStatus:
        """What became of it."""
        if self.result is None:
            return self._get_unordered_status()
        match self.result.status:
            case Status.COMMIT:
                return BundleStatus.COMMITTED
            case Status.ABORT:
                return BundleStatus.ABORTED
            case Status.PENDING:
                return BundleStatus.PENDING
            case Status.INADMISSIBLE:
                return _INADMISSIBLE.get(self.result.reason, BundleStatus.INADMISSIBLE)

    def _get_unordered_status(self) -> BundleStatus:
        if self.dropped is not None:
            return _FATES[self.dropped.reason]
        return BundleStatus.UNKNOWN if self.bundle is None else BundleStatus.PENDING


_INADMISSIBLE = {
    Reason.EXPIRED.value: BundleStatus.EXPIRED,
    Reason.SEQUENCE_USED.value: BundleStatus.REPLACED,
}
_FATES = {DropReason.REPLACED: BundleStatus.REPLACED, DropReason.EXPIRED: BundleStatus.EXPIRED}
