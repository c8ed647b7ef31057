"""The L1 inbox and its ranges (l1-inbox.md, B3 and B4)."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated, ClassVar

from eth_hash.auto import keccak

from sequencer_spec.encoding import U64, U64_MAX, DecodeError, Range, require
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, Digest, Epoch, PublicKey, Signature
from sequencer_spec.types.transfer import Transfer

DEPOSIT = 1
FORCED_ITEM = 2
CHECKPOINT = 3
FREEZE = 4

# These slices locate the fields that follow the kind byte of a deposit or a forced item (B3).
SENDER_FIELD = slice(1, 21)
ROLLUP_FIELD = slice(21, 25)
RECIPIENT_FIELD = slice(25, 57)
GWEI_FIELD = slice(57, None)
ITEM_FIELD = slice(21, None)

MAX_FORCED_ITEM_BYTES = 4_096
MAX_ENTRY_BYTES = ITEM_FIELD.start + MAX_FORCED_ITEM_BYTES
ENTRY_SIZES = {DEPOSIT: (65, 65), FORCED_ITEM: (21, MAX_ENTRY_BYTES), CHECKPOINT: (17, 17), FREEZE: (1, 1)}
"""The least and the greatest length of each kind of entry."""
MAX_RANGE_ENTRIES = 64
MAX_RANGE_BYTES = 49_152
MAX_FORCED_GAS = 500_000
MAX_FORCED_ITEMS = 16
FORCED_ONLY_ADDRESS = (0xF0CE).to_bytes(20)


def get_entry_kind(entry: bytes) -> int:
    """Return the kind of an inbox entry, which is its first byte (B3)."""
    return entry[0]


def check_entry(entry: bytes) -> None:
    """Raise `DecodeError` unless an inbox entry has a known kind and the length of that kind (B3)."""
    kind = get_entry_kind(entry)
    require(kind in ENTRY_SIZES, "an entry has a known kind", DecodeError)
    low, high = ENTRY_SIZES[kind]
    require(low <= len(entry) <= high, "an entry has the length of its kind", DecodeError)


def extend_hash(inbox_hash: Digest, entries: Sequence[bytes]) -> Digest:
    """Return the inbox hash after appending these entries (B3)."""
    for entry in entries:
        inbox_hash = keccak(inbox_hash + keccak(entry))
    return inbox_hash


def is_range(entries: Sequence[bytes]) -> bool:
    """Return whether the entries respect the limits of a range (B4)."""
    forced = [entry for entry in entries if get_entry_kind(entry) == FORCED_ITEM]
    total_bytes = len(b"".join(entries))
    return len(entries) <= MAX_RANGE_ENTRIES and total_bytes <= MAX_RANGE_BYTES and len(forced) <= MAX_FORCED_ITEMS


def cut_ranges(entries: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    """Yield the ranges of the entries of one L1 block, each as long as possible (B4)."""
    while entries:
        length = max(length for length in range(1, len(entries) + 1) if is_range(entries[:length]))
        yield entries[:length]
        entries = entries[length:]


@dataclass(frozen=True)
class ListedEntry:
    """A deposit, a checkpoint or the freeze as an item of a block (B4)."""

    index: int
    entry: bytes
    has_leg: bool
    """Whether this is a deposit to a rollup that exists."""

    @property
    def digest(self) -> Digest:
        """The entry digest, which covers the entry and its index in the inbox (B4)."""
        return hash_tagged(Tag.INBOX_ENTRY, self.index, self.entry)

    @property
    def transfer(self) -> Transfer:
        """The transfer of a deposit (B5). It need not be valid if the destination is bad."""
        return Transfer(
            source=SYSTEM_NAMESPACE,
            destination=int.from_bytes(self.entry[ROLLUP_FIELD]),
            asset="eth",
            sender=self.entry[SENDER_FIELD].rjust(32, b"\0"),
            to=self.entry[RECIPIENT_FIELD],
            amount=int.from_bytes(self.entry[GWEI_FIELD]),
            bundle_id=self.digest,
            leg=0,
            operation=0,
        )

    @property
    def id(self) -> Digest:
        """The item id, which is the transfer id for a deposit and the entry digest otherwise (B4, B5)."""
        return self.transfer.id if get_entry_kind(self.entry) == DEPOSIT else self.digest


@dataclass(frozen=True)
class RangeVote:
    """A validator's signature on a range (B4)."""

    epoch: Epoch
    end_index: U64
    inbox_hash: Digest
    signature: Signature


@dataclass(frozen=True)
class InboxBody:
    """A range and the keys of its signers (B4)."""

    epoch: Epoch
    first_index: U64
    previous_hash: Digest
    entries: Annotated[tuple[Annotated[bytes, Range(1, MAX_ENTRY_BYTES)], ...], Range(1, MAX_RANGE_ENTRIES)]
    signers: Annotated[tuple[PublicKey, ...], Range(1, 128)]

    def validate(self) -> None:
        """Check that the entries respect the limits of a range, and that the entry count does not overflow (B4)."""
        require(is_range(self.entries), "the entries fit a range")
        require(self.end_index <= U64_MAX, "the inbox count is a u64")

    @property
    def end_index(self) -> int:
        """The number of inbox entries up to the end of the range (B4)."""
        return self.first_index + len(self.entries)

    @property
    def inbox_hash(self) -> Digest:
        """The inbox hash after the range (B4)."""
        return extend_hash(self.previous_hash, self.entries)

    def compute_signing_bytes(self, genesis_hash: Digest) -> bytes:
        """Return the bytes that validators sign for a range: the entry count and the inbox hash after it (B4)."""
        return compute_signing_bytes(
            genesis_hash=genesis_hash,
            epoch=self.epoch,
            kind=SignatureKind.INBOX_RANGE,
            number=self.end_index,
            digest=self.inbox_hash,
        )


@dataclass(frozen=True)
class InboxItem:
    """A range with its signatures (B4)."""

    KIND: ClassVar = 8
    body: InboxBody
    signatures: Annotated[tuple[Signature, ...], Range(0, 128)]
