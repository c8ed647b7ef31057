"""The entries of the L1 contract's inbox, and the signed ranges in which they enter the log (B3, B4).

The inbox is a hash chain of deposits, forced items, accepted checkpoints and the freeze. Entries have the fixed-width,
big-endian layout that the contract produces with `abi.encodePacked`.
"""

import enum
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Annotated, NamedTuple, TypeAlias

from msgspec import Meta

from sequencer.protocol.codec import U64, U64_MAX, WireStruct, encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, Epoch, Height, PublicKey, RollupId, Signature
from sequencer.protocol.signing import QuorumSignatures, SignatureKind, compute_signing_bytes

INBOX_KIND = 8
"""The item kind of a certified range."""
WEI_PER_GWEI = 10**9

MAX_FORCED_ITEM_BYTES = 4_096
MAX_FORCED_GAS = 500_000
"""Limit on the sum of the gas limits of one forced Ethereum transaction or bundle (B8)."""
MAX_ENTRY_BYTES = 21 + MAX_FORCED_ITEM_BYTES
MAX_RANGE_ENTRIES = 64
MAX_RANGE_BYTES = 48 << 10
MAX_RANGE_FORCED_ITEMS = 16
"""The most forced items in one range of the inbox.

With `MAX_FORCED_GAS`, this keeps a range as cheap as the most expensive ordinary item.
"""

FORCED_ONLY_HEIGHT = U64_MAX
"""A bundle with this `valid_from` and `valid_until` never expires and is admissible only as a forced item (B8)."""
FORCED_ONLY_ADDRESS = (0xF0CE).to_bytes(20)
"""An Ethereum transaction with this address in its access list is admissible only as a forced item (B8)."""

INBOX_EVENT_TOPIC = keccak(b"InboxEntry(uint64,bytes,bytes32)")
"""The first topic of the event `InboxEntry(uint64 indexed index, bytes entry, bytes32 inboxHash)`."""

# The keys of the system state that the inbox maintains. An absent key stands for zero.
INBOX_COUNT_KEY = "inbox_count"
INBOX_HASH_KEY = "inbox_hash"
ETHER_DEPOSITED_KEY = "ether_deposited"
"""The sum of all executed deposits in gwei."""
ANCHORED_EPOCHS_KEY = "anchored_epochs"
"""The number of epochs whose checkpoints the contract has accepted."""
ANCHORED_HEIGHT_KEY = "anchored_height"
BRIDGE_FROZEN_KEY = "bridge_frozen"

_DEPOSIT = struct.Struct(">B20sI32sQ")
_CHECKPOINT = struct.Struct(">BQQ")


class EntryKind(enum.IntEnum):
    """The first byte of an entry."""

    DEPOSIT = 1
    FORCED_ITEM = 2
    CHECKPOINT = 3
    FREEZE = 4


class Deposit(NamedTuple):
    """Ether that the contract has received for an account on a rollup (B5)."""

    sender: bytes
    """The L1 address, which gets the ether back if the destination is bad."""
    rollup: RollupId
    recipient: bytes
    """32 bytes. An EVM address is padded with zeros on the left."""
    gwei: int

    @property
    def evm_address(self) -> bytes | None:
        """The recipient as an Ethereum address, or None if its padding is not zero."""
        return None if any(self.recipient[:12]) else self.recipient[12:]

    @property
    def is_l1_message(self) -> bool:
        """Whether an embedded EVM rollup takes this as an L1 message. It refunds a greater amount as a mistake."""
        return self.gwei == 1 and self.evm_address is None

    def to_bytes(self) -> bytes:
        """Return the encoding of the entry in the contract's inbox."""
        return _DEPOSIT.pack(EntryKind.DEPOSIT, *self)

    def to_transfer(self, index: int) -> Transfer:
        """Return the transfer that credits the entry at `index`. Its id identifies the deposit's receipt."""
        sender = self.sender.rjust(32, b"\0")
        origin = _hash_entry(index, self.to_bytes())
        return Transfer(
            source=SYSTEM_NAMESPACE,
            destination=self.rollup,
            asset=ETHER,
            sender=sender,
            to=self.recipient,
            amount=self.gwei,
            bundle_id=origin,
            leg=0,
            operation=0,
        )


class ForcedItem(NamedTuple):
    """An encoded item that bypasses the mempools (B8). The contract does not check its contents."""

    sender: bytes
    item: bytes

    def to_bytes(self) -> bytes:
        """Return the encoding of the entry in the contract's inbox."""
        return bytes((EntryKind.FORCED_ITEM,)) + self.sender + self.item


class AcceptedCheckpoint(NamedTuple):
    """The contract has accepted the checkpoint of the block at `height`, which closes `epoch`."""

    epoch: Epoch
    height: Height

    def to_bytes(self) -> bytes:
        """Return the encoding of the entry in the contract's inbox."""
        return _CHECKPOINT.pack(EntryKind.CHECKPOINT, *self)


class Freeze(NamedTuple):
    """The contract has stopped accepting checkpoints for good (B9)."""

    def to_bytes(self) -> bytes:
        """Return the encoding of the entry in the contract's inbox."""
        return bytes((EntryKind.FREEZE,))


Entry: TypeAlias = Deposit | ForcedItem | AcceptedCheckpoint | Freeze


def decode_entry(data: bytes) -> Entry:
    """Decode an entry, or raise `DecodeError`."""
    match data[0] if data else None:
        case EntryKind.DEPOSIT if len(data) == _DEPOSIT.size:
            return Deposit(*_DEPOSIT.unpack(data)[1:])
        case EntryKind.FORCED_ITEM if 21 <= len(data) <= MAX_ENTRY_BYTES:
            return ForcedItem(data[1:21], data[21:])
        case EntryKind.CHECKPOINT if len(data) == _CHECKPOINT.size:
            return AcceptedCheckpoint(*_CHECKPOINT.unpack(data)[1:])
        case EntryKind.FREEZE if len(data) == 1:
            return Freeze()
    raise DecodeError("entry", "has an unknown kind or the wrong length for its kind")


def compute_entry_id(index: int, entry: Entry) -> Digest:
    """Return the id under which a block lists an entry. A forced item is listed under its own id instead."""
    if isinstance(entry, Deposit):
        return entry.to_transfer(index).id
    return _hash_entry(index, entry.to_bytes())


def _hash_entry(index: int, data: bytes) -> Digest:
    return hash_tagged(Tag.INBOX_ENTRY, index.to_bytes(8), data)


@dataclass(frozen=True)
class ListedEntry:
    """An entry other than a forced item, as a block lists it after its INBOX item."""

    index: int
    entry: Deposit | AcceptedCheckpoint | Freeze
    rollup: RollupId | None = None
    """The rollup in whose list a deposit appears, unless that rollup does not exist."""

    @cached_property
    def id(self) -> Digest:
        return compute_entry_id(self.index, self.entry)


def extend_inbox_hash(inbox_hash: Digest, entries: Iterable[bytes]) -> Digest:
    """Return the hash of an inbox after `entries` are appended. The empty inbox has the zero digest (B3)."""
    for entry in entries:
        inbox_hash = keccak(inbox_hash + keccak(entry))
    return inbox_hash


@dataclass(frozen=True)
class InboxRange:
    """Consecutive entries of the inbox."""

    first_index: int
    previous_hash: Digest
    """The inbox hash before the first entry."""
    entries: tuple[bytes, ...]

    @property
    def end_index(self) -> int:
        """The number of entries in the inbox after this range."""
        return self.first_index + len(self.entries)

    @cached_property
    def inbox_hash(self) -> Digest:
        """The inbox hash after the last entry."""
        return extend_inbox_hash(self.previous_hash, self.entries)

    def compute_signing_bytes(self, genesis_hash: Digest, epoch: Epoch) -> bytes:
        """Return the bytes that a validator of `epoch` signs. They hold for every range with the same end."""
        return compute_signing_bytes(genesis_hash, epoch, SignatureKind.INBOX_RANGE, self.end_index, self.inbox_hash)


def _fits_range(entries: tuple[bytes, ...]) -> bool:
    return (
        len(entries) <= MAX_RANGE_ENTRIES
        and sum(map(len, entries)) <= MAX_RANGE_BYTES
        and sum(entry[0] == EntryKind.FORCED_ITEM for entry in entries) <= MAX_RANGE_FORCED_ITEMS
    )


def cut_ranges(block: InboxRange) -> Iterator[InboxRange]:
    """Cut the valid entries of one L1 block greedily into ranges that fit an item (B4).

    Cutting the rest of a block after any of its ranges gives the same remaining ranges.
    """
    start = 0
    previous_hash = block.previous_hash
    while start < len(block.entries):
        end = start + 1
        while end < len(block.entries) and _fits_range(block.entries[start : end + 1]):
            end += 1
        inbox_range = InboxRange(block.first_index + start, previous_hash, block.entries[start:end])
        yield inbox_range
        start = end
        previous_hash = inbox_range.inbox_hash


def join_ranges(ranges: Iterable[InboxRange]) -> Iterator[InboxRange]:
    """Yield the first of consecutive ranges, then the first two as one, and so on while the result fits an item."""
    joined = None
    for inbox_range in ranges:
        if joined is None:
            joined = inbox_range
        else:
            joined = replace(joined, entries=joined.entries + inbox_range.entries)
        if not _fits_range(joined.entries):
            return
        yield joined


class RangeVote(WireStruct, frozen=True):
    """One validator's signature on a range. The signer is the peer that sent it."""

    epoch: Epoch
    end_index: U64
    inbox_hash: Digest
    signature: Signature


class InboxBody(WireStruct, frozen=True):
    """The body of an INBOX item."""

    epoch: Epoch
    first_index: U64
    previous_hash: Digest
    entries: Annotated[
        tuple[Annotated[bytes, Meta(min_length=1, max_length=MAX_ENTRY_BYTES)], ...],
        Meta(min_length=1, max_length=MAX_RANGE_ENTRIES),
    ]
    signers: Annotated[tuple[PublicKey, ...], Meta(min_length=1, max_length=MAX_COMMITTEE_SIZE)]
    """In order of validator index. Listing keys lets the stateless checks, which know no committee, verify them."""

    def validate(self) -> None:
        if self.first_index + len(self.entries) > U64_MAX:
            raise DecodeError("first_index", "must leave room for the entries below 2**64")
        if not _fits_range(self.entries):
            limits = f"{MAX_RANGE_BYTES} bytes and {MAX_RANGE_FORCED_ITEMS} forced items"
            raise DecodeError("entries", f"must have at most {limits}")


class InboxItem(WireStruct, frozen=True, tag=INBOX_KIND, tag_field="kind"):
    """The wire form of a range with the signatures of a quorum."""

    body: InboxBody
    signatures: QuorumSignatures


def encode_inbox_item(inbox_range: InboxRange, epoch: Epoch, votes: Iterable[tuple[PublicKey, Signature]]) -> bytes:
    """Return the INBOX item for a range. `votes` must be in order of validator index."""
    signers, signatures = zip(*votes, strict=True)
    body = InboxBody(epoch, inbox_range.first_index, inbox_range.previous_hash, inbox_range.entries, signers)
    return encode(InboxItem(body, signatures))
