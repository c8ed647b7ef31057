"""The L1 inbox and its ranges (settlement.md, B3 and B4)."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated, ClassVar

from eth_hash.auto import keccak

from sequencer_spec.encoding import U64, U64_MAX, DecodeError, Range, require
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes
from sequencer_spec.types.primitives import Digest, Epoch, PublicKey, Signature
from sequencer_spec.types.transfer import Transfer

DEPOSIT, FORCED_ITEM, CHECKPOINT, FREEZE = range(1, 5)
ENTRY_SIZES = {DEPOSIT: (65, 65), FORCED_ITEM: (21, 21 + 4_096), CHECKPOINT: (17, 17), FREEZE: (1, 1)}
MAX_FORCED_GAS = 500_000
MAX_FORCED_ITEMS = 16
FORCED_ONLY_ADDRESS = (0xF0CE).to_bytes(20)


def check_entry(entry: bytes) -> None:
    """Raise `DecodeError` unless the entry has a known kind and the length of that kind."""
    low, high = ENTRY_SIZES.get(entry[0], (1, 0))
    require(low <= len(entry) <= high, "an entry has the length of its kind", DecodeError)


def extend_hash(inbox_hash: Digest, entries: Sequence[bytes]) -> Digest:
    """Return the inbox hash after the entries."""
    for entry in entries:
        inbox_hash = keccak(inbox_hash + keccak(entry))
    return inbox_hash


def is_range(entries: Sequence[bytes]) -> bool:
    """Return whether the entries respect the limits of a range."""
    forced = [entry for entry in entries if entry[0] == FORCED_ITEM]
    return len(entries) <= 64 and len(b"".join(entries)) <= 49_152 and len(forced) <= MAX_FORCED_ITEMS


def cut_ranges(entries: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    """Yield the ranges of the entries of one L1 block, each as long as possible."""
    while entries:
        length = max(length for length in range(1, len(entries) + 1) if is_range(entries[:length]))
        yield entries[:length]
        entries = entries[length:]


@dataclass(frozen=True)
class ListedEntry:
    """A deposit, a checkpoint or the freeze as an item of a block."""

    index: int
    entry: bytes
    has_leg: bool
    """Whether this is a deposit to a rollup that exists."""

    @property
    def digest(self) -> Digest:
        return hash_tagged(Tag.INBOX_ENTRY, self.index, self.entry)

    @property
    def transfer(self) -> Transfer:
        """The transfer of a deposit (B5). It need not be valid if the destination is bad."""
        sender, rollup, recipient, gwei = self.entry[1:21], self.entry[21:25], self.entry[25:57], self.entry[57:]
        fields = (int.from_bytes(rollup), "eth", bytes(12) + sender, recipient, int.from_bytes(gwei))
        return Transfer(0, *fields, self.digest, 0, 0)

    @property
    def id(self) -> Digest:
        return self.transfer.id if self.entry[0] == DEPOSIT else self.digest


@dataclass(frozen=True)
class RangeVote:
    """A validator's signature on a range."""

    epoch: Epoch
    end_index: U64
    inbox_hash: Digest
    signature: Signature


@dataclass(frozen=True)
class InboxBody:
    """A range and the keys of its signers."""

    epoch: Epoch
    first_index: U64
    previous_hash: Digest
    entries: Annotated[tuple[Annotated[bytes, Range(1, 21 + 4_096)], ...], Range(1, 64)]
    signers: Annotated[tuple[PublicKey, ...], Range(1, 128)]

    def validate(self) -> None:
        require(is_range(self.entries), "the entries fit a range")
        require(self.first_index + len(self.entries) <= U64_MAX, "the inbox count is a u64")

    @property
    def inbox_hash(self) -> Digest:
        return extend_hash(self.previous_hash, self.entries)

    def compute_signing_bytes(self, genesis_hash: Digest) -> bytes:
        end_index = self.first_index + len(self.entries)
        return compute_signing_bytes(genesis_hash, self.epoch, SignatureKind.INBOX_RANGE, end_index, self.inbox_hash)


@dataclass(frozen=True)
class InboxItem:
    """A range with its signatures."""

    KIND: ClassVar = 8
    body: InboxBody
    signatures: Annotated[tuple[Signature, ...], Range(0, 128)]
