"""Perform the replica's `CheckItems` effects in short slices, so that a vote never waits for a whole batch."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from itertools import zip_longest
from typing import TypeAlias

from sequencer.node.http.cpu_budget import Stopwatch, charge_cpu
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.host.effects import CheckItems, SubmissionResult
from sequencer.protocol.host.events import ItemsChecked
from sequencer.protocol.items.item import CheckedItem, check_item

CHECK_SLICE_SECONDS = 0.003
"""After this time, a slice checks no further item."""

_CheckQueue: TypeAlias = deque[tuple[CheckItems, list[CheckedItem]]]
"""Requested checks, each with its results so far."""


class ItemChecker:
    """The checks that the replica has requested. `report` receives the results of each."""

    def __init__(
        self, get_rules: Callable[[], ItemRules], verifier: Verifier, report: Callable[[ItemsChecked], None]
    ) -> None:
        self._get_rules = get_rules
        self._verifier = verifier
        self._report = report
        self._batches: _CheckQueue = deque()
        self._admissions: _CheckQueue = deque()
        self._seconds: dict[int, float] = {}
        """The CPU time spent on each item of the pending submissions, by `id` because clients may send equal bytes."""

    @property
    def has_work(self) -> bool:
        """Whether `run_slice` has something to do."""
        return bool(self._batches or self._admissions)

    @property
    def has_admission_work(self) -> bool:
        """Whether `run_admission_slice` has something to do."""
        return bool(self._admissions)

    def add(self, check: CheckItems) -> None:
        (self._batches if check.is_batch else self._admissions).append((check, []))

    def run_slice(self) -> None:
        """Check the items of peers' batches, or new transactions if there are none."""
        self._check(self._batches or self._admissions)
        self._batches.rotate(-1)  # Batches take turns, so that a slow one cannot hold up the rest (O9).

    def run_admission_slice(self) -> None:
        """Check new transactions."""
        self._check(self._admissions)

    def start_metering(self, items: Sequence[bytes]) -> None:
        """Measure the checks of a client's items until `charge_unpaid`."""
        self._seconds.update(dict.fromkeys(map(id, items), 0.0))

    def charge_unpaid(self, items: Sequence[bytes], results: Sequence[SubmissionResult]) -> None:
        """Charge the RPC client for the checks of items that may pay no fee, or whose results it abandoned."""
        seconds = 0.0
        for item, result in zip_longest(items, results):
            cost = self._seconds.pop(id(item), 0.0)
            if result is None or result.rejection is not None or result.is_known or result.is_unpaid:
                seconds += cost
        charge_cpu(seconds)

    def _check(self, queue: _CheckQueue) -> None:
        """Decode items and verify their signatures for one slice, and report the checks that are complete."""
        deadline = time.perf_counter() + CHECK_SLICE_SECONDS
        while queue:
            check, results = queue[0]
            if len(results) < len(check.items):
                results.append(self._check_item(check.items[len(results)]))
            else:
                queue.popleft()
                self._report(ItemsChecked(check.request, tuple(results)))
            if time.perf_counter() >= deadline:
                return

    def _check_item(self, item: bytes) -> CheckedItem:
        if id(item) not in self._seconds:
            return check_item(item, self._get_rules(), self._verifier)
        stopwatch = Stopwatch()
        result = check_item(item, self._get_rules(), self._verifier)
        self._seconds[id(item)] += stopwatch.read()
        return result
