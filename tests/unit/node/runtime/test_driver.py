"""Effect ordering, timers and backpressure in the driver, with a scripted replica and store."""

from collections.abc import Callable
from functools import partial
from unittest.mock import Mock, patch

import pytest
import trio
import trio.testing

from sequencer.node.http.cpu_budget import CURRENT_METER
from sequencer.node.peers.event_queue import MAX_ENTRIES_PER_EVENT
from sequencer.node.runtime.driver import TooManyRequests
from sequencer.node.store.interface import StoreEffect
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import (
    BanPeer,
    CallExecutionClient,
    CheckItems,
    Continue,
    Effect,
    InstallSnapshot,
    LoadForPeer,
    PersistVote,
    RaiseAlarm,
    RespondToSubmission,
    SubmissionResult,
    SubmissionStatus,
)
from sequencer.protocol.host.events import (
    Continued,
    Event,
    ItemsChecked,
    ItemsGossiped,
    ItemsSubmitted,
    LoadedForPeer,
    PeerConnected,
    SnapshotInstalled,
    TimerFired,
)
from sequencer.protocol.host.execution_api import ClientBlock, CommitBlock
from sequencer.protocol.host.peer_messages import SyncRequest
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.items.outcome import Reason, Rejection
from tests.support.node_fakes import MAX_SUBMISSIONS, GatedStore, RecordingSink, ScriptedCore, make_driver, make_send
from tests.support.store import ChainBuilder, make_commitment_certificate
from tests.support.waiting import wait_until
from tests.unit.node.store.test_snapshots import STATE, make_peer_manifest


def make_persist(view: int) -> PersistVote:
    return PersistVote(VoteRecord(RecordKind.NOTARIZE, 0, view, bytes(32)))


async def test_D2_send_after_a_persist_waits_for_the_write(nursery: trio.Nursery) -> None:
    store = GatedStore()
    sink = RecordingSink()
    store.gate.clear()
    core = ScriptedCore(first=[make_send(1), make_persist(1), make_send(2)])
    nursery.start_soon(make_driver(core, store, sink).run)

    await wait_until(lambda: store.entered)
    assert sink.lines == ["send 1"]

    store.gate.set()
    await wait_until(lambda: sink.lines == ["send 1", "send 2"])


async def test_A14m_next_slice_of_speculation_waits_for_the_messages_behind_a_write(nursery: trio.Nursery) -> None:
    store = GatedStore()
    store.gate.clear()
    core = ScriptedCore(first=[make_persist(1), make_send(1), Continue(after_sending=True)])
    nursery.start_soon(make_driver(core, store, RecordingSink()).run)

    await wait_until(lambda: store.entered)
    await trio.testing.wait_all_tasks_blocked()
    assert core.events == []

    store.gate.set()
    await wait_until(lambda: core.events == [Continued()])


async def test_A37_client_seals_a_block_only_after_the_preceding_writes(nursery: trio.Nursery) -> None:
    store = GatedStore()
    call = CommitBlock(ClientBlock(1, bytes(32), 1, b"", ()))
    store.gate.clear()
    client = Mock()
    core = ScriptedCore(first=[make_persist(1), CallExecutionClient(call)])
    driver = make_driver(core, store, RecordingSink(), call_client=client)
    nursery.start_soon(driver.run)

    await wait_until(lambda: store.entered)
    client.assert_not_called()

    store.gate.set()
    await wait_until(lambda: client.called)


async def test_R2_snapshot_is_announced_only_when_the_replica_has_its_state(nursery: trio.Nursery) -> None:
    """Otherwise a client would see the snapshot's height, and then read a state from before it."""
    manifest = make_peer_manifest(ChainBuilder().grow()[0].header, make_commitment_certificate(2))
    core = ScriptedCore(lambda event: [make_send(1)], [InstallSnapshot(manifest, STATE)])
    sink = RecordingSink()
    nursery.start_soon(make_driver(core, GatedStore(), sink).run)

    with trio.fail_after(60):
        while not sink.lines:
            await trio.lowlevel.checkpoint()

    assert [type(event) for event in core.events] == [SnapshotInstalled]
    assert sink.lines == ["installed 1", "send 1"]


async def test_effects_submitted_during_a_write_form_one_group_in_order(nursery: trio.Nursery) -> None:
    store = GatedStore()
    sink = RecordingSink()
    store.gate.clear()

    def script(event: Event) -> list[Effect]:
        assert isinstance(event, PeerConnected)
        return [make_persist(event.peer), make_send(event.peer)]

    core = ScriptedCore(script)
    driver = make_driver(core, store, sink)
    nursery.start_soon(driver.run)
    driver.event_queue.put_nowait(PeerConnected(1))
    await wait_until(lambda: store.entered)
    for peer in range(2, 6):
        driver.event_queue.put_nowait(PeerConnected(peer))
        await wait_until(partial(core.has_handled, peer))
    assert sink.lines == []

    store.gate.set()
    await wait_until(lambda: sink.lines == [f"send {peer}" for peer in range(1, 6)])

    groups: list[list[StoreEffect]] = store.groups
    assert groups == [[make_persist(1)], [make_persist(peer) for peer in range(2, 6)]]


async def test_D2_failed_write_stops_the_driver_without_sending_later_effects() -> None:
    store = GatedStore()
    sink = RecordingSink()
    store.failure = StoreError("cannot sync: Input/output error")
    core = ScriptedCore(first=[make_send(1), make_persist(1), make_send(2)])

    with pytest.raises(BaseExceptionGroup) as caught:
        await make_driver(core, store, sink).run()

    assert caught.group_contains(StoreError)
    assert sink.lines == ["send 1"]


async def test_results_of_checks_and_loads_return_as_events_with_their_request_ids(nursery: trio.Nursery) -> None:
    core = ScriptedCore(
        lambda event: (
            [CheckItems(7, (b"bad",)), LoadForPeer(8, SyncRequest(1, 5)), Continue()]
            if event == PeerConnected(1)
            else []
        )
    )
    driver = make_driver(core, GatedStore(), RecordingSink())
    driver.event_queue.put_nowait(PeerConnected(1))
    driver.event_queue.put_nowait(PeerConnected(2))
    nursery.start_soon(driver.run)

    await wait_until(lambda: len(core.events) == 5)

    assert core.events[:3] == [PeerConnected(1), PeerConnected(2), Continued()]
    checked = next(event for event in core.events if isinstance(event, ItemsChecked))
    assert checked.request == 7
    assert isinstance(checked.results[0], Rejection)
    assert checked.results[0].reason is Reason.MALFORMED
    assert LoadedForPeer(8, SyncRequest(1, 5), StoredBlocks((), None)) in core.events


async def test_timer_fires_once_and_never_early(nursery: trio.Nursery, autojump_clock: trio.testing.MockClock) -> None:
    core = ScriptedCore()
    core.timer = int(trio.current_time() * 1000) + 60_000

    def script(event: Event) -> list[Effect]:
        core.timer = None
        return []

    core._script = script
    due = core.timer
    nursery.start_soon(make_driver(core, GatedStore(), RecordingSink()).run)

    await wait_until_jumping(lambda: core.events)

    assert core.events == [TimerFired()]
    assert due <= core.instants[0].mono_ms <= due + 1


async def test_due_timer_fires_after_queued_events(nursery: trio.Nursery) -> None:
    """A busy node must see a queued proposal before it times out the leader."""
    core = ScriptedCore()
    core.timer = int(trio.current_time() * 1000) - 1
    driver = make_driver(core, GatedStore(), RecordingSink())
    driver.event_queue.put_nowait(PeerConnected(1))
    nursery.start_soon(driver.run)
    await wait_until(lambda: len(core.events) >= 2)
    core.timer = None
    assert core.events[:2] == [PeerConnected(1), TimerFired()]


async def wait_until_jumping(condition: Callable[[], object]) -> None:
    """Like `wait_until`, but sleeps so that the mock clock can advance."""
    with trio.fail_after(3600):
        while not condition():
            await trio.testing.wait_all_tasks_blocked()
            with trio.move_on_after(1):
                await trio.sleep_forever()


async def test_producer_blocks_while_the_queue_is_full(autojump_clock: trio.testing.MockClock) -> None:
    driver = make_driver(ScriptedCore(), GatedStore(), RecordingSink())
    with trio.move_on_after(0.05) as scope:
        for peer in range(1_000):
            await driver.event_queue.wait_for_capacity(is_bulk=False)
            driver.event_queue.put_nowait(PeerConnected(peer))
    assert scope.cancelled_caught
    assert len(driver.event_queue) == 256


async def test_submit_returns_the_result_and_cleans_up_after_cancellation(nursery: trio.Nursery) -> None:
    submission = SubmissionResult(SubmissionStatus.ACCEPTED, bytes(32))
    core = ScriptedCore(
        lambda event: (
            [RespondToSubmission(event.request, (submission,))]
            if isinstance(event, ItemsSubmitted) and event.items == (b"one",)
            else []
        )
    )
    driver = make_driver(core, GatedStore(), RecordingSink())
    nursery.start_soon(driver.run)

    assert await driver.submit([b"one"]) == (submission,)
    with trio.move_on_after(0.02):
        await driver.submit([b"never answered"])

    assert driver._pending == {}


@pytest.mark.parametrize(
    ("rejection", "is_unpaid"), [(None, False), (None, True), (Rejection(Reason.MALFORMED, "item"), False)]
)
async def test_O8_client_is_charged_for_a_check_only_if_the_item_may_not_pay(
    nursery: trio.Nursery, rejection: Rejection | None, is_unpaid: bool
) -> None:
    def script(event: Event) -> list[Effect]:
        if isinstance(event, ItemsSubmitted):
            return [CheckItems(1, event.items)]
        status = SubmissionStatus.REJECTED if rejection else SubmissionStatus.ACCEPTED
        return [RespondToSubmission(1, (SubmissionResult(status, bytes(32), rejection, is_unpaid=is_unpaid),))]

    driver = make_driver(ScriptedCore(script), GatedStore(), RecordingSink())
    nursery.start_soon(driver.run)
    CURRENT_METER.set(meter := Mock())
    with patch("sequencer.node.http.cpu_budget.Stopwatch.read", return_value=2):
        await driver.submit([b"item"])
    seconds = 3 * 2 if rejection or is_unpaid else 0  # A chunk has three steps.
    meter.budget.charge.assert_called_once_with(meter, seconds)


async def test_large_submission_reaches_the_replica_in_parts_and_gets_one_result(nursery: trio.Nursery) -> None:
    items = [number.to_bytes(32) for number in range(2 * MAX_ENTRIES_PER_EVENT + 1)]
    parts: list[ItemsSubmitted] = []

    def script(event: Event) -> list[Effect]:
        assert isinstance(event, ItemsSubmitted)
        parts.append(event)
        results = tuple(SubmissionResult(SubmissionStatus.ACCEPTED, item) for item in event.items)
        return [RespondToSubmission(event.request, results)]

    driver = make_driver(ScriptedCore(script), GatedStore(), RecordingSink())
    nursery.start_soon(driver.run)

    assert [result.item_id for result in await driver.submit(items)] == items
    assert [part.is_continuation for part in parts] == [False, True, True]


async def test_submission_above_the_pending_limit_is_rejected(nursery: trio.Nursery) -> None:
    driver = make_driver(ScriptedCore(), GatedStore(), RecordingSink())
    nursery.start_soon(driver.run)
    for _ in range(MAX_SUBMISSIONS):
        nursery.start_soon(driver.submit, [b"waits"])
    await wait_until(lambda: len(driver._pending) == MAX_SUBMISSIONS)
    with pytest.raises(TooManyRequests):
        await driver.submit([b"too many"])


async def test_bans_and_alarms_reach_the_sink(nursery: trio.Nursery) -> None:
    sink = RecordingSink()
    core = ScriptedCore(first=[BanPeer(2, "bad"), RaiseAlarm("two finalizations")])
    nursery.start_soon(make_driver(core, GatedStore(), sink).run)
    await wait_until(lambda: sink.lines == ["ban 2", "alarm two finalizations"])


async def test_large_backlog_is_handled_in_several_turns(nursery: trio.Nursery) -> None:
    core = ScriptedCore()
    driver = make_driver(core, GatedStore(), RecordingSink())
    for _ in range(200):
        driver.event_queue.put_nowait(ItemsGossiped((b"x",)))
    nursery.start_soon(driver.run)
    await wait_until(lambda: len(core.events) == 200)
    assert driver.counters["turns"] >= 4


async def test_execution_precedes_batch_checks_which_precede_admission_checks(nursery: trio.Nursery) -> None:
    core = ScriptedCore(first=[CheckItems(1, ()), CheckItems(2, (), is_batch=True), Continue()])
    nursery.start_soon(make_driver(core, GatedStore(), RecordingSink()).run)
    await wait_until(lambda: len(core.events) == 3)
    assert core.events == [Continued(), ItemsChecked(2, ()), ItemsChecked(1, ())]


async def test_endless_execution_starves_neither_events_nor_admission(nursery: trio.Nursery) -> None:
    core = ScriptedCore(lambda event: [Continue()], first=[CheckItems(1, ()), Continue()])
    driver = make_driver(core, GatedStore(), RecordingSink())
    nursery.start_soon(driver.run)
    await wait_until(lambda: ItemsChecked(1, ()) in core.events)
    driver.event_queue.put_nowait(PeerConnected(1))
    await wait_until(lambda: PeerConnected(1) in core.events)
