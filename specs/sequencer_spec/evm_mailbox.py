"""The logs of the mailbox contract, and the messages that a wrapper declares (A35, A36)."""

from collections.abc import Iterable, Iterator
from typing import Annotated, NamedTuple

import eth_abi.abi
from eth_hash.auto import keccak

from sequencer_spec.encoding import U64, Range

MAILBOX_ADDRESS = (0xB0D2).to_bytes(20)
SENT = keccak(b"Sent(bytes32,bytes,address,uint256,address,bytes32)")
TAKEN = keccak(b"Taken(bytes32)")
SENT_DATA = ["bytes", "address", "uint256", "address", "bytes32"]
MAX_MESSAGES = 16
MAX_PAYLOAD_BYTES = 4_096


class Log(NamedTuple):
    """An event that a contract emits, with the fields in the order of a receipt's encoding (A33)."""

    address: bytes
    topics: tuple[bytes, ...]
    data: bytes


class Message(NamedTuple):
    """A mailbox message that a wrapper declares for one of its legs (A36)."""

    sender: Annotated[bytes, Range(20, 20)]
    chain_id: U64
    receiver: Annotated[bytes, Range(20, 20)]
    topic: Annotated[bytes, Range(32, 32)]
    payload: Annotated[bytes, Range(0, MAX_PAYLOAD_BYTES)]

    def compute_key(self, source_chain_id: int | None) -> bytes:
        """Return the mailbox's key for the message when a leg on that chain sends it (A35)."""
        types = ["uint256", "address", "uint256", "address", "bytes32"]
        values = [source_chain_id, self.sender, self.chain_id, self.receiver, self.topic]
        return keccak(eth_abi.abi.encode(types, values))


class MailboxEvent(NamedTuple):
    """A log in which the mailbox reports that a message was sent or taken (A35)."""

    key: bytes
    payload: bytes | None
    """The payload of a sent message, or None for a taken one."""


class MailboxFailure(NamedTuple):
    """A misuse of the mailbox, and the leg that sent the message (A35)."""

    code: str
    leg_index: int


def list_events(logs: Iterable[Log]) -> Iterator[MailboxEvent]:
    """Yield the key of each mailbox message that the logs send, with its payload, or take, with None (A35)."""
    for address, topics, data in logs:
        if address != MAILBOX_ADDRESS or len(topics) != 2:
            continue

        event, key = topics
        if event == SENT:
            payload, *_ = eth_abi.abi.decode(SENT_DATA, data)
            yield MailboxEvent(key, payload)
        elif event == TAKEN:
            yield MailboxEvent(key, payload=None)


def list_sent(logs: Iterable[Log]) -> list[MailboxEvent]:
    """Return the key and the payload of each mailbox message that the logs send (A35)."""
    return [event for event in list_events(logs) if event.payload is not None]


def list_taken(logs: Iterable[Log]) -> list[bytes]:
    """Return the key of each mailbox message that the logs take (A35)."""
    return [event.key for event in list_events(logs) if event.payload is None]


def find_mailbox_failure(legs: Iterable[Iterable[Log]], is_complete: bool) -> MailboxFailure | None:
    """Return the code and the leg of a bundle's first misuse of the mailbox, given the logs of its legs so far (A35).

    A message that nobody has taken is a failure only once all legs have run, which `is_complete` says. Return None if
    there is no misuse.
    """
    senders: dict[bytes, int] = {}
    count = 0
    for index, logs in enumerate(legs):
        for key, payload in list_events(logs):
            if payload is None:
                senders.pop(key, None)
                continue
            count += 1
            if key in senders:
                return MailboxFailure("DUPLICATE_MESSAGE", index)
            if count > MAX_MESSAGES or len(payload) > MAX_PAYLOAD_BYTES:
                return MailboxFailure("MESSAGE_LIMIT", index)
            senders[key] = index

    if senders and is_complete:
        oldest_sender = next(iter(senders.values()))
        return MailboxFailure("UNTAKEN_MESSAGE", oldest_sender)
    return None
