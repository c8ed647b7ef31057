"""Remember how bundles of the newest 1,024 heights ended: as far back as a dep may look. # A16

Collect what is decided in the block that is being executed, in the order of decision.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

from sequencer.execution.atomicity.outcome import BundleOutcome, make_embedded_verdicts, make_verdicts
from sequencer.execution.atomicity.pending_item import PendingItem
from sequencer.execution.vm.evaluation import Evaluation, LegFailure, Outputs
from sequencer.types.bundle import Bundle
from sequencer.types.commitment import Commitment
from sequencer.types.executed import Decision
from sequencer.types.outcome import OutcomeLeaf, Status
from sequencer.types.primitives import Digest, Height, RollupId

MAX_REPORTED_WAITS = 64
"""Earlier items that people are told of one that waited; it may have rested on tens of thousands."""


class DecidedItem(NamedTuple):
    """An item that has its outcome, with what its legs export if they act."""

    bundle: Bundle | None
    """None for a delivery."""
    decision: Decision
    outputs: Sequence[Outputs | None]
    """Per leg; empty unless COMMIT, None for a leg that is not executed here."""
    failures: tuple[LegFailure, ...]
    """The verdicts NO that were found here, ascending by rollup; for people."""
    waits: tuple[tuple[RollupId, Digest], ...]
    """The first 64 earlier items that were not settled at its position, with the rollup of the conflict; for people."""

    def get_outputs(self, leg: int) -> Outputs:
        """Return what a leg exported; nothing unless the bundle committed. # A15"""
        return (self.outputs[leg] or {}) if self.outputs else {}


class BlockDecisions:
    """The decisions of one block."""

    def __init__(self) -> None:
        self.decided: list[DecidedItem] = []
        self._statuses: dict[Digest, Status] = {}

    def get_status(self, item_id: Digest) -> Status | None:
        """Return COMMIT or ABORT of an item that is decided in this block by now, else None."""
        return self._statuses.get(item_id)

    def add(self, entry: PendingItem, outcome: BundleOutcome, fee: int, outputs: Sequence[Outputs | None]) -> None:
        """Add an item that had an entry; nobody gives a verdict on a delivery."""
        verdicts = () if entry.bundle is None else make_verdicts(entry)
        decision = Decision(entry.id, *entry.position, outcome.status, outcome.reason, fee, verdicts)
        failures = tuple([place.failure for place in entry.participants.values() if place.failure is not None])
        self._statuses[entry.id] = outcome.status
        rested_on = ((place.rollup, one) for place in entry.participants.values() for one in place.ancestors)
        waits = tuple(islice(rested_on, MAX_REPORTED_WAITS))
        self.decided.append(DecidedItem(entry.bundle, decision, outputs, failures, waits))

    def add_independent(
        self, bundle: Bundle, position: tuple[Height, int], outcome: BundleOutcome, fee: int, evaluation: Evaluation
    ) -> None:
        """Add a bundle of native rollups that was decided at its position by running it."""
        verdicts = make_embedded_verdicts(bundle, evaluation)
        decision = Decision(bundle.id, *position, outcome.status, outcome.reason, fee, verdicts)
        self._statuses[bundle.id] = outcome.status
        if outcome.status is Status.COMMIT:
            self.decided.append(DecidedItem(bundle, decision, evaluation.outputs, (), ()))
        else:
            self.decided.append(DecidedItem(bundle, decision, (), evaluation.get_failures(), ()))


DEPENDENCY_HEIGHTS = 1_024
"""How many heights back a dep may have committed; older is unknown. # A16"""


class DecidedHeight(NamedTuple):
    """The outcomes of one height with the commitment that proves them."""

    commitment: Commitment
    outcomes: tuple[OutcomeLeaf, ...]


class OutcomeWindow:
    """The newest 1,024 heights."""

    def __init__(self) -> None:
        self._heights: deque[DecidedHeight] = deque()
        self._statuses: dict[Digest, Status] = {}

    @property
    def heights(self) -> Sequence[DecidedHeight]:
        """Consecutive heights, ascending."""
        return self._heights

    def get_status(self, bundle_id: Digest) -> Status | None:
        """Return COMMIT or ABORT, or None for what was not decided within the window."""
        # mutant: deps_ignored
        return self._statuses.get(bundle_id)

    def is_committed(self, bundle_id: Digest) -> bool:
        """Tell whether the bundle committed within the window."""
        return self.get_status(bundle_id) is Status.COMMIT

    def append(self, decided: DecidedHeight) -> None:
        """Add an executed height; the oldest is forgotten when the next height may no longer look back to it."""
        self._heights.append(decided)
        self._statuses.update({leaf.bundle_id: leaf.status for leaf in decided.outcomes})
        if len(self._heights) > DEPENDENCY_HEIGHTS:
            for leaf in self._heights.popleft().outcomes:
                del self._statuses[leaf.bundle_id]
