"""The send queue and credit-based flow control."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2p.errors import ProtocolViolation
from p2p.flow_control import ReceiveCredit, SendCredit, SendQueue
from p2p.framing import RecordReader, RecordType, decode_acknowledgement
from p2p.protocols import CREDIT_BYTES, MAX_RECORD_BYTES


def test_sender_without_credit_waits_for_an_acknowledgement() -> None:
    queue = SendQueue(1 << 20)
    queue.push(bytes(CREDIT_BYTES * 2))
    first = queue.drain()
    assert CREDIT_BYTES - MAX_RECORD_BYTES < len(first) <= CREDIT_BYTES
    assert not queue.is_ready
    queue.credit.on_acknowledged(len(first))
    assert queue.is_ready


def test_control_records_are_sent_without_credit() -> None:
    """Otherwise two peers without credit would deadlock."""
    queue = SendQueue(1 << 20)
    queue.push(bytes(CREDIT_BYTES * 2))
    queue.drain()
    queue.set_acknowledgement(5)
    queue.set_acknowledgement(9)
    queue.set_heartbeat_due()
    records = RecordReader().feed(queue.drain())
    assert [kind for kind, _ in records] == [RecordType.ACKNOWLEDGE, RecordType.HEARTBEAT]
    assert decode_acknowledgement(records[0][1]) == 9


def test_queued_messages_are_drained_in_one_batch() -> None:
    queue = SendQueue(1 << 20)
    for number in range(300):
        queue.push(b"%d" % number)
    records = RecordReader().feed(queue.drain())
    assert [body for _, body in records] == [b"%d" % number for number in range(300)]
    assert not queue.is_ready


def test_full_queue_rejects_a_message_and_stays_unchanged() -> None:
    queue = SendQueue(100)
    assert queue.push(bytes(60))
    assert not queue.push(bytes(41))
    assert queue.push(bytes(40))
    assert queue.queued_bytes == 100


@pytest.mark.parametrize("total", [-1, 11])
def test_acknowledgement_outside_the_sent_range_is_a_violation(total: int) -> None:
    credit = SendCredit()
    credit.on_sent(10)
    with pytest.raises(ProtocolViolation, match="acknowledgement"):
        credit.on_acknowledged(total)


def test_exceeding_the_credit_by_one_byte_is_a_violation() -> None:
    credit = ReceiveCredit(limit=100, grant=50)
    credit.on_received(100)
    with pytest.raises(ProtocolViolation, match="credit"):
        credit.on_received(1)


@given(st.lists(st.integers(1, 60), min_size=1, max_size=60))
def test_compliant_sender_never_stalls_or_exceeds_the_window(sizes: list[int]) -> None:
    sender, receiver = SendCredit(limit=100), ReceiveCredit(limit=100, grant=40)
    for size in sizes:
        assert sender.available >= size
        sender.on_sent(size)
        receiver.on_received(size)
        total = receiver.on_consumed(size)
        if total is not None:
            sender.on_acknowledged(total)
