"""Priorities and limits of the replica's event queue."""

from sequencer.node.peers.event_queue import (
    MAX_ENTRIES_PER_EVENT,
    MAX_QUEUED_EVENT_BYTES,
    MAX_QUEUED_EVENTS,
    OLDEST_FIRST_INTERVAL,
    EventQueue,
)
from sequencer.protocol.chain.batch import Batch, BatchHeader
from sequencer.protocol.host.events import Event, ItemsGossiped, ItemsSubmitted, MessageReceived, PeerDisconnected
from sequencer.protocol.host.peer_messages import Have
from sequencer.protocol.items.outcome import Reason, Rejection

SIZE = 1 << 18
CONTROL = MessageReceived(1, Have((), (0,), ()))
BATCH = MessageReceived(1, Batch(BatchHeader(0, 1, 1, bytes(32), bytes(32), SIZE, 1), bytes(64), bytes(SIZE)))
SUBMISSION = ItemsSubmitted(1, (b"x",))


def fill(*events: Event) -> EventQueue:
    event_queue = EventQueue()
    for event in events:
        event_queue.put_nowait(event)
    return event_queue


def test_control_messages_precede_batches_which_precede_submissions() -> None:
    assert list(iter(fill(SUBMISSION, BATCH, CONTROL).pop, None)) == [CONTROL, BATCH, SUBMISSION]


def test_large_gossip_message_is_queued_in_parts_that_keep_their_checks() -> None:
    items = tuple(number.to_bytes(2) for number in range(MAX_ENTRIES_PER_EVENT + 1))
    checked = {items[-1]: Rejection(Reason.MALFORMED, "item")}
    event_queue = fill(ItemsGossiped(items, checked))
    assert list(iter(event_queue.pop, None)) == [ItemsGossiped(items[:-1]), ItemsGossiped(items[-1:], checked)]


def test_disconnection_does_not_overtake_a_batch() -> None:
    assert fill(BATCH, PeerDisconnected(1)).pop() == BATCH


def test_control_flood_does_not_starve_a_submission() -> None:
    event_queue = fill(SUBMISSION, *[CONTROL] * 100)
    assert SUBMISSION in [event_queue.pop() for _ in range(OLDEST_FIRST_INTERVAL)]


def test_batches_fill_the_queue_by_size() -> None:
    event_queue = fill(*[BATCH] * (MAX_QUEUED_EVENT_BYTES // SIZE))
    assert event_queue.has_capacity(is_bulk=False)
    assert (event_queue.has_capacity(is_bulk=True), event_queue.pop(), event_queue.has_capacity(is_bulk=True)) == (
        False,
        BATCH,
        True,
    )


def test_excess_gossip_is_dropped_without_pausing_the_network() -> None:
    event_queue = fill(*[ItemsGossiped((b"x",))] * (MAX_QUEUED_EVENTS + 1))
    assert (len(event_queue), event_queue.has_capacity(is_bulk=True)) == (MAX_QUEUED_EVENTS, True)
