"""The order of checks, and the use of the worker thread."""

from __future__ import annotations

import math
import threading
from collections.abc import Sequence

import pytest
import trio

from sequencer.node.runtime import item_checker
from sequencer.node.runtime.item_checker import MAX_CHUNKS, MAX_INLINE_SIGNATURES, ItemChecker
from sequencer.protocol.crypto.signatures import SignedMessage
from sequencer.protocol.host.effects import CheckItems
from sequencer.protocol.host.events import ItemsChecked
from sequencer.protocol.items.item import check_items
from tests.support.core.committee import VERIFY, make_genesis
from tests.support.core.replicas import make_bundle

GENESIS = make_genesis()
CHUNK = MAX_INLINE_SIGNATURES + 1


class Harness:
    def __init__(self) -> None:
        self.reports: list[ItemsChecked] = []
        self.threads: list[int] = []
        self.checker = ItemChecker(lambda: GENESIS.item_rules, self._verify, self.reports.append)
        self._woken = trio.lowlevel.ParkingLot()

    def _verify(self, cases: Sequence[SignedMessage]) -> list[bool]:
        self.threads.append(threading.get_ident())
        return [VERIFY(*case) for case in cases]

    async def run_until(self, report_count: int) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.checker.run, self._woken.unpark)
            while len(self.reports) < report_count:
                if not self.checker.has_work:
                    await self._woken.park()
                self.checker.run_slice()
            nursery.cancel_scope.cancel()


@pytest.fixture
def harness(monkeypatch: pytest.MonkeyPatch) -> Harness:
    monkeypatch.setattr(item_checker, "CHUNK_SIGNATURES", CHUNK)
    monkeypatch.setattr(item_checker, "CHECK_SLICE_SECONDS", math.inf)
    return Harness()


def make_items(count: int) -> tuple[bytes, ...]:
    return tuple(make_bundle(GENESIS, sequence).item_bytes for sequence in range(count))


async def test_small_check_completes_in_one_slice_without_a_thread(harness: Harness) -> None:
    harness.checker.add(CheckItems(1, items := make_items(2)))
    harness.checker.run_slice()
    assert harness.reports == [ItemsChecked(1, check_items(items, GENESIS.item_rules, VERIFY))]
    assert harness.threads == [threading.get_ident()]


async def test_large_check_uses_a_thread_and_is_not_overtaken_by_a_later_submission(harness: Harness) -> None:
    valid = make_items(CHUNK * (MAX_CHUNKS + 1))
    items = (valid[0][:-1] + bytes([valid[0][-1] ^ 1]), b"malformed", *valid[1:])
    harness.checker.add(CheckItems(1, items))
    harness.checker.add(CheckItems(2, valid[:1]))

    await harness.run_until(2)

    assert [report.request for report in harness.reports] == [1, 2]
    assert harness.reports[0].results == check_items(items, GENESIS.item_rules, VERIFY)
    assert sum(thread != threading.get_ident() for thread in harness.threads) == MAX_CHUNKS + 1
    assert not harness.checker.has_work


async def test_O9_long_batch_does_not_hold_up_a_short_one(harness: Harness) -> None:
    harness.checker.add(CheckItems(1, make_items(CHUNK * 4 * MAX_CHUNKS), is_batch=True))
    harness.checker.add(CheckItems(2, make_items(1), is_batch=True))
    await harness.run_until(2)
    assert [report.request for report in harness.reports] == [2, 1]


async def test_check_completes_if_every_slice_ends_after_one_item(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(item_checker, "CHECK_SLICE_SECONDS", 0)
    harness.checker.add(CheckItems(1, items := make_items(3)))
    await harness.run_until(1)
    assert harness.reports == [ItemsChecked(1, check_items(items, GENESIS.item_rules, VERIFY))]


async def test_slice_that_runs_after_the_worker_was_cancelled_does_not_fail(harness: Harness) -> None:
    """When a node stops, a driver that was already woken runs one more slice."""
    await harness.run_until(0)
    harness.checker.add(CheckItems(1, make_items(CHUNK)))
    harness.checker.run_slice()
    assert harness.reports == []
