"""Track the stateless item checks that the replica delegates to its driver.

Decoding items and verifying their signatures is slow, so the replica emits a numbered `CheckItems` effect and later
receives an `ItemsChecked` event. Batches are checked on arrival, and the results are cached until execution.

An item is a log entry, such as a bundle (an atomic cross-rollup transaction). A lane is one validator's hash chain of
batches.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from sequencer.types.batch import Batch, decode_payload
from sequencer.types.effects import CheckItems
from sequencer.types.item import CheckedItem
from sequencer.types.primitives import Digest, TableBounds

MAX_SUBMISSION_CHECKS = 1_024
"""The limit on concurrent checks of client requests. Further requests are rejected."""
MAX_CHECKED_BATCHES = 16_384
"""The size of the result cache. The oldest batch is evicted and checked again if it is needed."""
MAX_GOSSIP_CHECKS = 256
"""The limit on concurrent checks of gossip messages. Further messages are dropped."""


@dataclass(frozen=True, slots=True)
class BatchCheck:
    """A check of the items in a lane's batch."""

    digest: Digest
    items: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SubmissionCheck:
    """A check of the items in a client request."""

    request: int
    items: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class GossipCheck:
    """A check of the items in a gossip message."""

    items: tuple[bytes, ...]


Check: TypeAlias = BatchCheck | SubmissionCheck | GossipCheck
CheckedBatch: TypeAlias = tuple[tuple[bytes, CheckedItem], ...]


class ItemChecks:
    """The checks in progress and the cached results for batches."""

    def __init__(self) -> None:
        self._next_request = 1
        self._open: dict[int, Check] = {}
        self._counts: dict[type, int] = {}
        self._batches: dict[Digest, CheckedBatch | None] = {}

    def get_bounds(self) -> TableBounds:
        """Return the size and limit of each table (I11)."""
        return {
            "submissions_checked": (self._counts.get(SubmissionCheck, 0), MAX_SUBMISSION_CHECKS),
            "gossip_checked": (self._counts.get(GossipCheck, 0), MAX_GOSSIP_CHECKS),
            "batches_checked": (len(self._batches), MAX_CHECKED_BATCHES),
        }

    def check_batch(self, batch: Batch) -> CheckItems | None:
        """Request a check of the batch. Return None if it is empty or a check was already requested."""
        if batch.digest in self._batches:
            return None
        if len(self._batches) >= MAX_CHECKED_BATCHES:
            del self._batches[next(iter(self._batches))]
        items = decode_payload(batch.payload)
        if not items:
            self._batches[batch.digest] = ()
            return None
        self._batches[batch.digest] = None
        return self._start(BatchCheck(batch.digest, items))

    def check_submission(self, request: int, items: tuple[bytes, ...]) -> CheckItems | None:
        """Request a check of a client's items. Return None if too many are in progress."""
        if self._counts.get(SubmissionCheck, 0) >= MAX_SUBMISSION_CHECKS:
            return None
        return self._start(SubmissionCheck(request, items))

    def check_gossip(self, items: tuple[bytes, ...]) -> CheckItems | None:
        """Request a check of gossiped items. Return None if too many are in progress."""
        if self._counts.get(GossipCheck, 0) >= MAX_GOSSIP_CHECKS:
            return None
        return self._start(GossipCheck(items))

    def on_checked(self, request: int, results: tuple[CheckedItem, ...]) -> Check | None:
        """Record the results and return the completed check, or None if they match no request."""
        check = self._open.pop(request, None)
        if check is None or len(results) != len(check.items):
            return None
        self._counts[type(check)] -= 1
        if isinstance(check, BatchCheck) and check.digest in self._batches:
            self._batches[check.digest] = tuple(zip(check.items, results, strict=True))
        return check

    def get_batch(self, digest: Digest) -> CheckedBatch | None:
        """Return the (bytes, result) pair of each item in a batch, or None if the results are not available."""
        return self._batches.get(digest)

    def release(self, digest: Digest) -> None:
        """Evict the results of a batch that was executed or discarded."""
        self._batches.pop(digest, None)

    def _start(self, check: Check) -> CheckItems:
        request, self._next_request = self._next_request, self._next_request + 1
        self._open[request] = check
        self._counts[type(check)] = self._counts.get(type(check), 0) + 1
        return CheckItems(request, check.items)
