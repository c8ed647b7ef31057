"""Records of committed and aborted items.

`BlockDecisions` collects the decisions of the current block, from which the engine computes outcome and receipt roots.
`OutcomeWindow` retains the outcomes of recent blocks, so that a bundle can depend on an earlier one (A16).

Both are items of the log.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

from msgspec import Struct

from sequencer.execution.atomicity.outcome import (
    BundleOutcome,
    make_embedded_verdicts,
    make_unanimous_verdicts,
    make_verdicts,
)
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.evm_bundle import EvmBundle
from sequencer.protocol.items.outcome import OutcomeLeaf, Status
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.protocol.results.executed import Decision
from sequencer.vm.evaluation import Evaluation
from sequencer.vm.interface import LegFailure, Outputs

MAX_REPORTED_WAITS = 64
"""The maximum number of conflicting items reported to users for one bundle, which can have thousands."""
DEPENDENCY_HEIGHTS = 1_024
"""The number of heights for which an outcome can satisfy a dependency (A16)."""
DEPENDENCY_OUTCOMES = 65_536
"""An outcome expires earlier once the later heights hold this many outcomes, which occupy about 15 MB (A16)."""


class DecidedItem(Struct, frozen=True, gc=False):
    """A decision together with the data needed for receipts and explanations."""

    bundle: Bundle | None
    """None for a delivery and for Ethereum transactions."""
    decision: Decision
    outputs: Sequence[Outputs | None]
    """Indexed by leg, with None for legs that this node does not execute. Empty unless the bundle committed."""
    failures: tuple[LegFailure, ...]
    """The locally observed failures, sorted by rollup."""
    waits: tuple[tuple[RollupId, Digest], ...]
    """The (rollup, item id) of the first conflicting items that this one waited for."""

    def get_outputs(self, leg: int) -> Outputs:
        """Return a leg's outputs, which are empty unless the bundle committed."""
        return (self.outputs[leg] or {}) if self.outputs else {}


class BlockDecisions:
    """The decisions of one block, in the order in which they were made."""

    def __init__(self) -> None:
        self.decided: list[DecidedItem] = []
        self._statuses: dict[Digest, Status] = {}

    def get_status(self, item_id: Digest) -> Status | None:
        """Return COMMIT or ABORT if the item was decided in this block."""
        return self._statuses.get(item_id)

    def add(self, item: PendingItem, outcome: BundleOutcome, fee: int, outputs: Sequence[Outputs | None]) -> None:
        """Record the decision on a bundle or delivery. Deliveries have no verdicts."""
        verdicts = () if item.bundle is None else make_verdicts(item)
        decision = Decision(item.id, *item.position, outcome.status, outcome.reason, fee, verdicts)
        self._statuses[item.id] = outcome.status
        ancestors = (
            (participant.rollup, ancestor)
            for participant in item.participants.values()
            for ancestor in participant.ancestors
        )
        waits = tuple(islice(ancestors, MAX_REPORTED_WAITS))
        self.decided.append(DecidedItem(item.bundle, decision, outputs, item.get_failures(), waits))

    def add_independent(
        self, bundle: Bundle, position: tuple[Height, int], outcome: BundleOutcome, fee: int, evaluation: Evaluation
    ) -> None:
        """Record a bundle that the coordinator decided on its fast path, without a `PendingItem`."""
        verdicts = make_embedded_verdicts(bundle.rollups, evaluation)
        decision = Decision(bundle.id, *position, outcome.status, outcome.reason, fee, verdicts)
        self._statuses[bundle.id] = outcome.status
        if outcome.status is Status.COMMIT:
            self.decided.append(DecidedItem(bundle, decision, evaluation.outputs, (), ()))
        else:
            self.decided.append(DecidedItem(bundle, decision, (), evaluation.get_failures(), ()))

    def add_entry(self, entry_id: Digest, position: tuple[Height, int], outcome: BundleOutcome, fee: int = 0) -> None:
        """Record an encrypted bundle, or an inbox entry that had nothing to wait for. Neither has verdicts."""
        self._statuses[entry_id] = outcome.status
        decision = Decision(entry_id, *position, outcome.status, outcome.reason, fee, ())
        self.decided.append(DecidedItem(None, decision, (), (), ()))

    def add_evm_bundle(
        self, bundle: EvmBundle, position: tuple[Height, int], outcome: BundleOutcome, failure: LegFailure | None
    ) -> None:
        """Record a bundle of Ethereum transactions. It stops at the first failure, so other rollups give no verdict."""
        rollups = tuple(sorted(set(bundle.rollups)))
        if failure is None:
            verdicts = make_unanimous_verdicts(rollups)
        else:
            verdicts = make_embedded_verdicts(rollups, Evaluation([], {failure.rollup: failure}, set(rollups)))
        self._statuses[bundle.id] = outcome.status
        decision = Decision(bundle.id, *position, outcome.status, outcome.reason, 0, verdicts)
        self.decided.append(DecidedItem(None, decision, (), () if failure is None else (failure,), ()))


class DecidedHeight(NamedTuple):
    """The outcomes of one height with the commitment that proves them."""

    commitment: Commitment
    outcomes: tuple[OutcomeLeaf, ...]


class OutcomeWindow:
    """The outcomes of the latest `DEPENDENCY_HEIGHTS` heights, or of as few as hold `DEPENDENCY_OUTCOMES`."""

    def __init__(self) -> None:
        self._heights: deque[DecidedHeight] = deque()
        self._leaves: dict[Digest, OutcomeLeaf] = {}
        self._count = 0

    @property
    def heights(self) -> Sequence[DecidedHeight]:
        """The retained heights, oldest first."""
        return self._heights

    def get_status(self, bundle_id: Digest) -> Status | None:
        """Return COMMIT or ABORT if the item was decided within the window."""
        # mutant: deps_ignored
        return None if (leaf := self._leaves.get(bundle_id)) is None else leaf.status

    def append(self, decided: DecidedHeight) -> None:
        """Add the next height and evict the expired ones."""
        self._heights.append(decided)
        self._leaves.update({leaf.bundle_id: leaf for leaf in decided.outcomes})
        self._count += len(decided.outcomes)
        while _is_full(len(self._heights) - 1, self._count - len(self._heights[0].outcomes)):
            self._count -= len(self._heights[0].outcomes)
            for leaf in self._heights.popleft().outcomes:
                if self._leaves.get(leaf.bundle_id) is leaf:  # A transaction can run again after a revert (A44).
                    del self._leaves[leaf.bundle_id]


def is_complete_window(heights: Sequence[DecidedHeight]) -> bool:
    """Return whether `OutcomeWindow` retains exactly these consecutive heights after the last of them."""
    counts = [len(height.outcomes) for height in heights]
    has_expired = _is_full(len(counts) - 1, sum(counts[1:]))
    return not has_expired and (heights[0].commitment.height == 0 or _is_full(len(counts), sum(counts)))


def _is_full(height_count: int, outcome_count: int) -> bool:
    return height_count >= DEPENDENCY_HEIGHTS or outcome_count >= DEPENDENCY_OUTCOMES
