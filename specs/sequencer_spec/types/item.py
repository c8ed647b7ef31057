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


@dataclass(frozen=True)
class SignedBundle:
    """A bundle with one signature for each of its signers."""

    KIND: ClassVar = 1
    bundle: Bundle
    signatures: Annotated[tuple[Signature, ...], Range(1, MAX_LEGS + 1)]

    @property
    def item_bytes(self) -> bytes:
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
        return self.terms.valid_until == 0


CheckedEntry: TypeAlias = SignedBundle | EvmBundle | ListedEntry | Rejection


@dataclass(frozen=True)
class CertifiedRange:
    """An INBOX item with valid signatures, and the items that follow it if it is admitted (B4)."""

    body: InboxBody
    items: tuple[tuple[bytes, CheckedEntry], ...]


CheckedItem: TypeAlias = CheckedEntry | ExecutorCertificate | Transfer | Accusation | CertifiedRange
"""The result of the stateless checks."""


def get_item_kind(checked: CheckedItem) -> int:
    """Return the kind in the item's envelope leaf."""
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
    """Return the item id."""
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
            return [(rollup, each.hash) for rollup, each in zip(rollups, transactions, strict=True)]
        case Transfer():
            return [(checked.destination, checked.id)]
        case ListedEntry(has_leg=True):
            return [(checked.transfer.destination, checked.id)]
        case SignedBundle() | ListedEntry() | Rejection() | ExecutorCertificate() | Accusation() | CertifiedRange():
            return []


def list_leaves(items: list[tuple[bytes, CheckedItem]]) -> dict[RollupId, list[bytes]]:
    """Return the encoded leaves of each non-empty namespace of a block, given its items and their checks."""
    leaves: dict[RollupId, list[bytes]] = {}
    for item, checked in items:
        item_id, legs = compute_item_id(item, checked), list_legs(checked)
        leaves.setdefault(SYSTEM_NAMESPACE, []).append(encode(EnvelopeLeaf(get_item_kind(checked), item_id)))
        for index, (rollup, digest) in enumerate(legs):
            leaves.setdefault(rollup, []).append(encode(LegLeaf(item_id, index, len(legs), digest)))
    return leaves
