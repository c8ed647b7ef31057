"""Items, the entries of the ordered log, and how a block lists them (objects.md, "Item" and "Batch root")."""

from dataclasses import dataclass
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.encoding import Range, encode
from sequencer_spec.ethereum import EvmTerms, Transaction, compute_evm_item_id
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.attestation import ExecutorCertificate
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.commitment import EnvelopeLeaf, LegLeaf
from sequencer_spec.types.inbox import InboxBody, InboxItem, ListedEntry
from sequencer_spec.types.outcome import Rejection
from sequencer_spec.types.primitives import MAX_LEGS, SYSTEM_NAMESPACE, Digest, RollupId, Signature
from sequencer_spec.types.staking import ACCUSATION_KIND, Accusation
from sequencer_spec.types.transfer import DELIVER_KIND, Transfer

INVALID_ITEM_KIND = 0
SYSTEM_ITEM_KIND = 6
ARRAY_OF_THREE = 0x93
"""The MessagePack byte with which every item starts."""
MAX_ONE_BYTE_INTEGER = 0x7F


@dataclass(frozen=True)
class SignedBundle:
    """A bundle with one signature for each of its signers ("Item")."""

    KIND: ClassVar = 1
    bundle: Bundle
    signatures: Annotated[tuple[Signature, ...], Range(1, MAX_LEGS + 1)]

    @property
    def item_bytes(self) -> bytes:
        """The encoding of the bundle and its signatures as an entry of the log ("Item")."""
        return encode(self)


@dataclass(frozen=True)
class EvmBundle:
    """A plain Ethereum transaction or a bundle of them, with the rollup of each (A29)."""

    KIND: ClassVar = 7
    terms: EvmTerms
    transactions: tuple[Transaction, ...]
    rollups: tuple[RollupId, ...]

    @property
    def is_plain(self) -> bool:
        """Whether this is a single Ethereum transaction outside a bundle (A29)."""
        return self.terms.valid_until == 0


CheckedEntry: TypeAlias = SignedBundle | EvmBundle | ListedEntry | Rejection


@dataclass(frozen=True)
class CertifiedRange:
    """An INBOX item with valid signatures, and the items that follow it if it is admitted (B4)."""

    body: InboxBody
    items: tuple[tuple[bytes, CheckedEntry], ...]


CheckedItem: TypeAlias = CheckedEntry | ExecutorCertificate | Transfer | Accusation | CertifiedRange
"""The result of the stateless checks."""


def read_item_kind(item: bytes) -> int | None:
    """Return the kind that an item's first two bytes state, or None if they start no item ("Stateless checks")."""
    if len(item) < 2:
        return None
    array_byte, kind = item[:2]
    if array_byte != ARRAY_OF_THREE or kind > MAX_ONE_BYTE_INTEGER:
        return None
    return kind


def get_item_kind(checked: CheckedItem) -> int:
    """Return the kind in the item's envelope leaf ("Batch root")."""
    match checked:
        case SignedBundle(bundle):
            return SYSTEM_ITEM_KIND if bundle.is_system else SignedBundle.KIND
        case EvmBundle():
            return EvmBundle.KIND
        case ExecutorCertificate(attestation):
            return attestation.KIND
        case Transfer():
            return DELIVER_KIND
        case Accusation():
            return ACCUSATION_KIND
        case CertifiedRange():
            return InboxItem.KIND
        case ListedEntry():
            return DELIVER_KIND if checked.has_leg else SYSTEM_ITEM_KIND
        case Rejection():
            return INVALID_ITEM_KIND


def compute_item_id(item: bytes, checked: CheckedItem) -> Digest:
    """Return the id of an item, which is the hash of its bytes unless its kind defines another ("Item")."""
    match checked:
        case SignedBundle(bundle):
            return bundle.id
        case EvmBundle(terms, transactions):
            return compute_evm_item_id(terms, transactions)
        case Transfer():
            return checked.id
        case ListedEntry():
            return checked.id
        case Rejection() | ExecutorCertificate() | Accusation() | CertifiedRange():
            return hash_tagged(Tag.ITEM, item)


def list_legs(checked: CheckedItem) -> list[tuple[RollupId, Digest]]:
    """Return the rollup and digest of each leg under the batch root (A2)."""
    match checked:
        case SignedBundle(bundle) if not bundle.is_system:
            return [(leg.rollup, leg.digest) for leg in bundle.legs]
        case EvmBundle(_, transactions, rollups):
            return [(rollup, transaction.hash) for rollup, transaction in zip(rollups, transactions, strict=True)]
        case Transfer():
            return [(checked.destination, checked.id)]
        case ListedEntry(has_leg=True):
            return [(checked.transfer.destination, checked.id)]
        case SignedBundle() | ListedEntry() | Rejection() | ExecutorCertificate() | Accusation() | CertifiedRange():
            return []


def list_leaves(items: list[tuple[bytes, CheckedItem]]) -> dict[RollupId, list[bytes]]:
    """Return the encoded envelope and leg leaves of a block's checked items, by namespace ("Batch root")."""
    leaves: dict[RollupId, list[bytes]] = {}
    for item, checked in items:
        item_id = compute_item_id(item, checked)
        legs = list_legs(checked)
        envelope = EnvelopeLeaf(get_item_kind(checked), item_id)
        leaves.setdefault(SYSTEM_NAMESPACE, []).append(encode(envelope))

        for index, (rollup, digest) in enumerate(legs):
            leaf = LegLeaf(item_id, leg_index=index, leg_count=len(legs), leg_digest=digest)
            leaves.setdefault(rollup, []).append(encode(leaf))
    return leaves
