"""The two messages with which a node proves an upgrade to a peer that still follows the earlier genesis (U7).

They pass between different releases, so their encoding never changes. The replica does not see them.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import MAX_GENESIS_BYTES
from sequencer.protocol.codec import U32, WireStruct, decode, encode
from sequencer.protocol.host.peer_messages import MAX_EPOCH_CHANGES_PER_RESPONSE
from sequencer.protocol.primitives import Digest, Epoch, Height

GENESIS_CHUNK_BYTES = 256 << 10


class GetSuccessor(WireStruct, frozen=True):
    """Requests the epoch changes from `first` up to the halt.

    If `first` lies after the halt, it requests the genesis file of that epoch from `offset`, and that epoch's end.
    """

    first: Epoch
    offset: U32


class SuccessorChunk(WireStruct, frozen=True):
    """The response to `GetSuccessor`. Without `changes` and `chunk`, it is the *notice* that begins the exchange."""

    genesis_hash: Digest
    size: Annotated[int, Meta(ge=1, le=MAX_GENESIS_BYTES)]
    """The bytes of the file with that hash, which is the successor's unless a later one was requested."""
    certificate: CommitmentCertificate
    """A certificate of the successor's first epoch."""
    oldest: Height
    """The oldest block that the sender has of the earlier genesis, or 0 if it has none."""
    changes: Annotated[tuple[EpochChange, ...], Meta(max_length=MAX_EPOCH_CHANGES_PER_RESPONSE)]
    chunk: Annotated[bytes, Meta(max_length=GENESIS_CHUNK_BYTES)]


UpgradeMessage: TypeAlias = GetSuccessor | SuccessorChunk
_NUMBERS: dict[type[UpgradeMessage], int] = {GetSuccessor: 126, SuccessorChunk: 127}


def encode_upgrade_message(message: UpgradeMessage) -> bytes:
    """Return the encoding of [number, body]."""
    return encode((_NUMBERS[type(message)], message))


def decode_upgrade_message(data: bytes) -> UpgradeMessage | None:
    """Return the message, or None if it has another number. Raise `DecodeError` if it is malformed."""
    for kind, number in _NUMBERS.items():
        if data[:2] == bytes((0x92, number)):  # 0x92 starts an array of two elements.
            message: UpgradeMessage = decode(data[2:], kind, f"message[{number}]")
            return message
    return None
