"""Priorities and limits of the replica's event queue."""

from __future__ import annotations

from sequencer.node.peers.inbox import MAX_INBOX_BYTES, MAX_INBOX_EVENTS, OLDEST_FIRST_INTERVAL, Inbox
from sequencer.protocol.chain.batch import Batch, BatchHeader
from sequencer.protocol.host.events import Event, ItemsGossiped, ItemsSubmitted, MessageReceived, PeerDisconnected
from sequencer.protocol.host.peer_messages import Have

SIZE = 1 << 18
CONTROL = MessageReceived(1, Have((), (0,), ()))
BATCH = MessageReceived(1, Batch(BatchHeader(0, 1, 1, bytes(32), bytes(32), SIZE, 1), bytes(64), bytes(SIZE)))
SUBMISSION = ItemsSubmitted(1, (b"x",))


def fill(*events: Event) -> Inbox:
    inbox = Inbox()
    for event in events:
        inbox.put_nowait(event)
    return inbox


def test_control_messages_precede_batches_which_precede_submissions() -> None:
    assert list(iter(fill(SUBMISSION, BATCH, CONTROL).pop, None)) == [CONTROL, BATCH, SUBMISSION]


def test_disconnection_does_not_overtake_a_batch() -> None:
    assert fill(BATCH, PeerDisconnected(1)).pop() == BATCH


def test_control_flood_does_not_starve_a_submission() -> None:
    inbox = fill(SUBMISSION, *[CONTROL] * 100)
    assert SUBMISSION in [inbox.pop() for _ in range(OLDEST_FIRST_INTERVAL)]


def test_batches_fill_the_inbox_by_size() -> None:
    inbox = fill(*[BATCH] * (MAX_INBOX_BYTES // SIZE))
    assert inbox.has_capacity(is_bulk=False)
    assert (inbox.has_capacity(is_bulk=True), inbox.pop(), inbox.has_capacity(is_bulk=True)) == (False, BATCH, True)


def test_excess_gossip_is_dropped_without_pausing_the_network() -> None:
    inbox = fill(*[ItemsGossiped((b"x",))] * (MAX_INBOX_EVENTS + 1))
    assert (len(inbox), inbox.has_capacity(is_bulk=True)) == (MAX_INBOX_EVENTS, True)
