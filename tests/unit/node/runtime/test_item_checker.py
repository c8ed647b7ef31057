"""The order of checks, the use of the worker thread, and what a client is charged for."""

import math
import threading
from collections.abc import Sequence
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from sequencer.node.http import cpu_budget
from sequencer.node.runtime import item_checker
from sequencer.node.runtime.item_checker import MAX_CHUNKS, MAX_INLINE_SIGNATURES, ItemChecker
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.crypto.signatures import SignedMessage, Verifier
from sequencer.protocol.host.effects import CheckItems, SubmissionResult, SubmissionStatus
from sequencer.protocol.host.events import ItemsChecked
from sequencer.protocol.items import deferred_checks
from sequencer.protocol.items.bundle import Bundle, Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import begin_check, check_items
from sequencer.protocol.items.outcome import Rejection
from tests.support.core.committee import TOKEN_SCHEME, VERIFY, make_genesis
from tests.support.core.replicas import make_bundle

GENESIS = make_genesis()
CHUNK = MAX_INLINE_SIGNATURES + 1


class Harness:
    def __init__(self) -> None:
        self.reports: list[ItemsChecked] = []
        self.threads: list[int] = []
        self.seconds = 0.0
        """A clock on which each signature takes one second."""
        self.checker = ItemChecker(lambda: GENESIS.item_rules, self._verify, self.reports.append)
        self._woken = trio.lowlevel.ParkingLot()

    def _verify(self, cases: Sequence[SignedMessage]) -> list[bool]:
        self.threads.append(threading.get_ident())
        self.seconds += len(cases)
        return [VERIFY(*case) for case in cases]

    async def run_until(self, report_count: int) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.checker.run, self._woken.unpark)
            while len(self.reports) < report_count:
                if not self.checker.has_work:
                    await self._woken.park()
                self.checker.run_slice()
            nursery.cancel_scope.cancel()

    async def measure_charge(self, items: tuple[bytes, ...], monkeypatch: pytest.MonkeyPatch) -> object:
        """Check a client's items, of which the valid ones pay, and return the charge in `seconds`."""
        clock = SimpleNamespace(perf_counter=lambda: self.seconds, thread_time=lambda: self.seconds)
        for module in (item_checker, cpu_budget):
            monkeypatch.setattr(module, "time", clock)
        monkeypatch.setattr(item_checker, "charge_cpu", charge := Mock())
        self.checker.start_metering(items)
        self.checker.add(CheckItems(1, items))
        await self.run_until(1)
        results = [
            SubmissionResult(SubmissionStatus.REJECTED, bytes(32), each)
            if isinstance(each, Rejection)
            else SubmissionResult(SubmissionStatus.ACCEPTED, bytes(32))
            for each in self.reports[0].results
        ]
        self.checker.charge_unpaid(items, results)
        return charge.call_args.args[0]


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


@pytest.mark.parametrize("neighbours", [0, 4, CHUNK], ids=["alone", "inline", "in a thread"])
async def test_O8_rejected_item_is_charged_for_its_own_signatures_whatever_its_neighbours(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, neighbours: int
) -> None:
    signers = [TOKEN_SCHEME.make_signer(f"signer {index}") for index in range(16)]
    legs = tuple(Leg(1, signer.public_key, (), (), None) for signer in signers)
    bundle = Bundle(GENESIS.network_id, signers[0].public_key, 0, 0, 0, 2**40, (), legs)
    forged = SignedBundle(bundle, (bytes(64),) * len(signers)).item_bytes

    charge = await harness.measure_charge((forged, *make_items(neighbours)), monkeypatch)

    assert charge == pytest.approx(len(signers) + 1)  # The first invalid signature is verified again.


async def test_O8_rejected_item_is_charged_for_its_own_decoding_however_small_it_is(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def begin_slowly(item: bytes, rules: ItemRules, verifier: Verifier) -> object:
        harness.seconds += 100 if item == b"slow" else 1
        return begin_check(item, rules, verifier)

    monkeypatch.setattr(deferred_checks, "begin_check", begin_slowly)
    first, *others = make_items(4)
    assert await harness.measure_charge((first, b"slow", *others), monkeypatch) == pytest.approx(100)
