"""The messages that the `Mailbox` contract carries between the legs of a bundle, and its logs (A35, A36e)."""

from typing import Annotated

from msgspec import Meta

from sequencer.protocol.codec import U64, WireStruct
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES

MAILBOX_ADDRESS = (0xB0D2).to_bytes(ADDRESS_BYTES)
MAX_MESSAGES = 16
MAX_MESSAGE_BYTES = 4_096
SENT_TOPIC = keccak(b"Sent(bytes32,bytes,address,uint256,address,bytes32)")
TAKEN_TOPIC = keccak(b"Taken(bytes32)")
_FIELD_BYTES = 5 * 32
"""The data of `Sent` before the payload's length."""


class Message(WireStruct, frozen=True):
    """A message as a wrapper declares it. Its source chain is that of the leg which sends it."""

    sender: Annotated[bytes, Meta(min_length=ADDRESS_BYTES, max_length=ADDRESS_BYTES)]
    chain_id: U64
    """The destination."""
    receiver: Annotated[bytes, Meta(min_length=ADDRESS_BYTES, max_length=ADDRESS_BYTES)]
    topic: Annotated[bytes, Meta(min_length=32, max_length=32)]
    payload: Annotated[bytes, Meta(max_length=MAX_MESSAGE_BYTES)]

    def compute_key(self, source_chain_id: int) -> bytes:
        """Return the key under which the receiver can take the message."""
        source = source_chain_id.to_bytes(32) + self.sender.rjust(32, b"\0")
        return keccak(source + self.chain_id.to_bytes(32) + self.receiver.rjust(32, b"\0") + self.topic)

    @staticmethod
    def from_log(log: Log) -> Message:
        """Decode the message in a `Sent` log of the mailbox. The result may exceed the limits of its fields."""
        data = log.data
        return Message(data[44:64], int.from_bytes(data[64:96]), data[108:128], data[128:160], _read_payload(data))


def read_sent(log: Log) -> tuple[bytes, bytes] | None:
    """Return the key and the payload if the log is the mailbox's `Sent`."""
    if not _is_event(log, SENT_TOPIC):
        return None
    return (log.topics[1], _read_payload(log.data))


def read_taken(log: Log) -> bytes | None:
    """Return the key if the log is the mailbox's `Taken`."""
    return log.topics[1] if _is_event(log, TAKEN_TOPIC) else None


def _is_event(log: Log, topic: bytes) -> bool:
    return log.address == MAILBOX_ADDRESS and len(log.topics) == 2 and log.topics[0] == topic


def _read_payload(data: bytes) -> bytes:
    start = _FIELD_BYTES + 32
    return data[start : start + int.from_bytes(data[_FIELD_BYTES:start])]
