"""The node's side of the `Mailbox` contract, driven by hand-written logs (A35)."""

import pytest
from eth_abi.abi import encode

from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.mailbox import (
    MAILBOX_ADDRESS,
    MAX_MESSAGE_BYTES,
    MAX_MESSAGES,
    SENT_TOPIC,
    TAKEN_TOPIC,
)
from sequencer.vm.extensions.ethereum.mailbox import Mailbox


def send(key: int, payload: bytes = b"") -> Log:
    return Log(
        MAILBOX_ADDRESS, (SENT_TOPIC, key.to_bytes(32)), encode(["bytes", *["uint256"] * 4], [payload, 0, 0, 0, 0])
    )


def take(key: int) -> Log:
    return Log(MAILBOX_ADDRESS, (TAKEN_TOPIC, key.to_bytes(32)), b"")


def test_A35_message_is_in_transient_storage_until_it_is_taken() -> None:
    mailbox = Mailbox()
    assert mailbox.apply_logs(0, [send(100, b"a" * 32 + b"b"), send(200)]) is None
    assert mailbox.make_transient_storage() == {
        (MAILBOX_ADDRESS, 100): (34).to_bytes(32),
        (MAILBOX_ADDRESS, 101): b"a" * 32,
        (MAILBOX_ADDRESS, 102): b"b" + bytes(31),
        (MAILBOX_ADDRESS, 200): (1).to_bytes(32),
    }
    assert mailbox.apply_logs(1, [take(100)]) is None
    assert mailbox.open == {(200).to_bytes(32): (0, b"")}
    assert list(mailbox.make_transient_storage()) == [(MAILBOX_ADDRESS, 200)]


def test_A35_slots_wrap_around_like_the_evms_addition() -> None:
    mailbox = Mailbox()
    mailbox.apply_logs(0, [send(2**256 - 1, b"a")])
    assert [slot for _, slot in mailbox.make_transient_storage()] == [2**256 - 1, 0]


def test_A35_other_contracts_can_neither_send_nor_take() -> None:
    mailbox = Mailbox()
    forged = [log._replace(address=b"\1" * 20) for log in (send(2), take(1))]
    assert mailbox.apply_logs(0, [send(1), *forged, Log(MAILBOX_ADDRESS, (), b"")]) is None
    assert list(mailbox.open) == [(1).to_bytes(32)]


@pytest.mark.parametrize(
    ("logs", "code"),
    [
        ([send(1), send(1)], "DUPLICATE_MESSAGE"),
        ([send(1), take(1), send(1)], None),
        ([send(1, bytes(MAX_MESSAGE_BYTES))], None),
        ([send(1, bytes(MAX_MESSAGE_BYTES + 1))], "MESSAGE_LIMIT"),
        ([send(1), take(1)] * MAX_MESSAGES, None),
        ([send(1), take(1)] * MAX_MESSAGES + [send(2)], "MESSAGE_LIMIT"),
    ],
)
def test_A35_bundle_aborts_on_a_duplicate_or_beyond_the_limits(logs: list[Log], code: str | None) -> None:
    mailbox = Mailbox()
    problems = [mailbox.apply_logs(leg, [log]) for leg, log in enumerate(logs)]
    assert [problem and problem[0] for problem in problems] == [None] * (len(logs) - 1) + [code]
