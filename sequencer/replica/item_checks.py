"""Track the stateless item checks that the replica delegates to its driver.

Decoding items and verifying their signatures is slow, so the replica emits a numbered `CheckItems` effect and later
receives an `ItemsChecked` event. Batches are checked on arrival, and the results are cached until execution. An item
is not checked again while the mempool or a cached batch holds the same bytes.

An item is a log entry, such as a bundle (an atomic cross-rollup transaction). A lane is one validator's hash chain of
batches.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypeAlias

from sequencer.types.batch import Batch, decode_payload
from sequencer.types.effects import CheckItems, OutputQueue
from sequencer.types.item import CheckedItem
from sequencer.types.primitives import Digest, TableBounds, ValidatorIndex

MAX_CHECKED_BATCHES = 16_384
"""The size of the result cache. The oldest batch is evicted and checked again if it is needed."""
MAX_CHECKED_BYTES = 64 << 20
"""The limit on the payloads of those batches."""


@dataclass(frozen=True, slots=True)
class BatchCheck:
    """A check of the items in a lane's batch."""

    digest: Digest
    lane: ValidatorIndex
    items: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SubmissionCheck:
    """A check of the prefix of a client request that fits the admission window."""

    request: int
    items: tuple[bytes, ...]
    weight: int
    """The capacity reserved in that window."""
    excess: int
    """The number of items after the prefix."""
    received_ms: int


@dataclass(frozen=True, slots=True)
class GossipCheck:
    """A check of the prefix of a gossip message that fits the admission window."""

    items: tuple[bytes, ...]
    weight: int
    received_ms: int


Check: TypeAlias = BatchCheck | SubmissionCheck | GossipCheck
CompletedCheck: TypeAlias = tuple[Check, list[CheckedItem]]
CheckedBatch: TypeAlias = tuple[tuple[bytes, CheckedItem], ...]


class ItemChecks:
    """The checks in progress and the cached results for batches."""

    def __init__(self, admitted: Mapping[bytes, CheckedItem], max_bytes: int = MAX_CHECKED_BYTES) -> None:
        """`admitted` is a live view of the mempool's transactions by their encoding."""
        self._admitted = admitted
        self._max_bytes = max_bytes
        self._next_request = 1
        self._open: dict[int, tuple[Check, dict[bytes, CheckedItem], tuple[bytes, ...]]] = {}
        """Each check in progress, with the results that were known and the items passed to the driver."""
        self._batches: dict[Digest, CheckedBatch | None] = {}
        self._batched: dict[bytes, CheckedItem] = {}
        """The same results by item. The key is not the id, because an id does not cover the signatures."""
        self._evictable: dict[Digest, int] = {}
        """The payload size of each batch outside the block that executes next, oldest first."""
        self._evictable_bytes = 0
        self.output: OutputQueue[CheckItems] = OutputQueue()

    def get_bounds(self) -> TableBounds:
        """Return the size and limit of each table (I11)."""
        return {
            "batches_checked": (len(self._evictable), MAX_CHECKED_BATCHES),
            "batches_checked_bytes": (self._evictable_bytes, self._max_bytes),
        }

    def check_batch(self, batch: Batch) -> None:
        """Check a batch ahead of its execution, unless a check was already requested."""
        if batch.digest in self._batches:
            return
        self._start_batch(batch)
        self._evictable[batch.digest] = len(batch.payload)
        self._evictable_bytes += len(batch.payload)
        while len(self._evictable) > MAX_CHECKED_BATCHES or self._evictable_bytes > self._max_bytes:
            self.release(next(iter(self._evictable)))

    def require_batch(self, batch: Batch) -> CheckedBatch | None:
        """Return the (bytes, result) pairs of a batch of the next block, or None while they are being checked.

        The results stay until `release`, so that a block larger than the cache can execute.
        """
        self._evictable_bytes -= self._evictable.pop(batch.digest, 0)
        if batch.digest not in self._batches:
            self._start_batch(batch)
        return self._batches[batch.digest]

    def start(self, check: Check) -> CompletedCheck | None:
        """Complete the check if all results are known. Otherwise request the missing ones and return None."""
        known: dict[bytes, CheckedItem] = {}
        missing: dict[bytes, None] = {}
        for item in check.items:
            result = self._admitted.get(item) or self._batched.get(item)
            if result is None:
                missing[item] = None
            else:
                known[item] = result
        if not missing:
            return self._complete(check, known)
        effect = CheckItems(self._next_request, tuple(missing), is_batch=isinstance(check, BatchCheck))
        self._next_request += 1
        self._open[effect.request] = check, known, effect.items
        self.output.append(effect)
        return None

    def on_checked(self, request: int, results: tuple[CheckedItem, ...]) -> CompletedCheck | None:
        """Return the completed check with one result per item, or None if nothing is waiting for the results."""
        if request not in self._open:
            return None
        check, known, missing = self._open.pop(request)
        if len(results) != len(missing):
            return None
        known.update(zip(missing, results, strict=True))
        return self._complete(check, known)

    def release(self, digest: Digest) -> None:
        """Evict the results of a batch that was executed or discarded."""
        self._evictable_bytes -= self._evictable.pop(digest, 0)
        for item, _ in self._batches.pop(digest, None) or ():
            self._batched.pop(item, None)

    def release_all(self) -> None:
        """Evict all batches, because a snapshot has replaced the lanes that would release them."""
        for digest in list(self._batches):
            self.release(digest)

    def _start_batch(self, batch: Batch) -> None:
        self._batches[batch.digest] = None
        self.start(BatchCheck(batch.digest, batch.header.lane, decode_payload(batch.payload)))

    def _complete(self, check: Check, known: dict[bytes, CheckedItem]) -> CompletedCheck | None:
        results = [known[item] for item in check.items]
        if isinstance(check, BatchCheck):
            if check.digest not in self._batches:
                return None
            self._batches[check.digest] = tuple(zip(check.items, results, strict=True))
            self._batched.update(known)
        return check, results
