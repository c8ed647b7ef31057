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


class Log(NamedTuple):
    """An event, in the order of its RLP encoding."""

    address: bytes
    topics: tuple[bytes, ...]
    data: bytes


class Message(NamedTuple):
    """A declared message."""

    sender: Annotated[bytes, Range(20, 20)]
    chain_id: U64
    receiver: Annotated[bytes, Range(20, 20)]
    topic: Annotated[bytes, Range(32, 32)]
    payload: Annotated[bytes, Range(0, 4_096)]

    def compute_key(self, source_chain_id: int | None) -> bytes:
        """Return the key of the message when a leg on that chain sends it."""
        types = ["uint256", "address", "uint256", "address", "bytes32"]
        return keccak(eth_abi.abi.encode(types, [source_chain_id, *self[:4]]))


def list_events(logs: Iterable[Log]) -> Iterator[tuple[bytes, bytes | None]]:
    """Yield the key of each message that is sent with its payload, and of each that is taken with None."""
    for address, topics, data in logs:
        if address == MAILBOX_ADDRESS and len(topics) == 2 and topics[0] in (SENT, TAKEN):
            yield topics[1], eth_abi.abi.decode(SENT_DATA, data)[0] if topics[0] == SENT else None


def find_live_failure(legs: Iterable[Iterable[Log]], is_complete: bool) -> tuple[str, int] | None:
    """Return the code and the leg of the first failure of an item of kind 7, given the logs of its legs so far."""
    senders: dict[bytes, int] = {}
    count = 0
    for index, logs in enumerate(legs):
        for key, payload in list_events(logs):
            if payload is None:
                senders.pop(key, None)
                continue
            count += 1
            if key in senders:
                return "DUPLICATE_MESSAGE", index
            if count > 16 or len(payload) > 4_096:
                return "MESSAGE_LIMIT", index
            senders[key] = index
    return ("UNTAKEN_MESSAGE", next(iter(senders.values()))) if senders and is_complete else None
