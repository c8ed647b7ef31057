"""The stateless checks of a range of the L1 inbox, and of the forced items in it (B4, B8)."""

from dataclasses import dataclass
from typing import TypeAlias

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import ClientItem, SignedBundle, check_client_item
from sequencer.protocol.items.extensions import inbox
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.extensions.inbox import INBOX_KIND, ForcedItem, InboxItem, InboxRange, ListedEntry
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Epoch, PublicKey

_INBOX_PREFIX = bytes((0x93, INBOX_KIND))

CheckedEntry: TypeAlias = ClientItem | ListedEntry | Rejection
"""An inbox entry. A forced item stands for its entry."""


@dataclass(frozen=True, slots=True)
class CertifiedRange:
    """An INBOX item whose signatures are valid. Execution checks that the signers are a quorum (B4)."""

    epoch: Epoch
    inbox_range: InboxRange
    signers: tuple[PublicKey, ...]
    items: tuple[tuple[bytes, CheckedEntry], ...]
    """One for each entry. If the INBOX item is admitted, these follow it as items of the block."""


def is_inbox_item(item: bytes) -> bool:
    """Return whether the bytes claim to be an INBOX item."""
    return item.startswith(_INBOX_PREFIX)


def check_inbox_item(item: InboxItem, rules: ItemRules, verifier: Verifier) -> CertifiedRange | Rejection:
    """Verify the signatures of an INBOX item and check its entries. Raise `DecodeError` if one is malformed."""
    body = item.body
    entries = list(map(inbox.decode_entry, body.entries))
    inbox_range = InboxRange(body.first_index, body.previous_hash, body.entries)
    message = inbox_range.compute_signing_bytes(rules.genesis_hash, body.epoch)
    if len(body.signers) != len(item.signatures) or not all(
        verifier(key, message, signature) for key, signature in zip(body.signers, item.signatures, strict=True)
    ):
        return Rejection(Reason.BAD_SIGNATURE, "item.signatures", "must be one valid signature for each signer")
    items = (_check_entry(index, entry, rules, verifier) for index, entry in enumerate(entries, body.first_index))
    return CertifiedRange(body.epoch, inbox_range, body.signers, tuple(items))


def _check_entry(index: int, entry: inbox.Entry, rules: ItemRules, verifier: Verifier) -> tuple[bytes, CheckedEntry]:
    match entry:
        case ForcedItem():
            return entry.item, check_forced_item(entry.item, rules, verifier)
        case inbox.Deposit() if entry.rollup in rules.kinds:
            return entry.to_bytes(), ListedEntry(index, entry, entry.rollup)
        case inbox.Deposit() | inbox.AcceptedCheckpoint() | inbox.Freeze():
            return entry.to_bytes(), ListedEntry(index, entry, None)


def check_forced_item(item: bytes, rules: ItemRules, verifier: Verifier) -> ClientItem | Rejection:
    """Run the stateless checks of an item that arrives through the L1 (B8)."""
    if len(item) > inbox.MAX_FORCED_ITEM_BYTES:
        return Rejection(Reason.OVERSIZE, "item", f"must have at most {inbox.MAX_FORCED_ITEM_BYTES} bytes to be forced")
    checked = check_client_item(item, rules, verifier)
    match checked:
        case EvmBundle() if checked.gas > inbox.MAX_FORCED_GAS:
            detail = f"must have at most {inbox.MAX_FORCED_GAS} gas in total"
            return Rejection(Reason.OVERSIZE, "item.transactions", detail)
        case SignedBundle():
            return _check_forced_bundle(checked.bundle, rules) or checked
        case EvmBundle() | Rejection():
            return checked


def _check_forced_bundle(bundle: Bundle, rules: ItemRules) -> Rejection | None:
    """Return a rejection if a native bundle has too much gas to be forced, or is mixed or encrypted."""
    if sum(bundle.declared_gas.values()) > inbox.MAX_FORCED_GAS:
        return Rejection(Reason.OVERSIZE, "item.body.legs", f"must declare at most {inbox.MAX_FORCED_GAS} gas")
    if any(rules.kinds[rollup].is_embedded_evm for rollup in bundle.declared_gas):
        detail = "must not mix an embedded EVM rollup with others to be forced; force its transactions alone"
        return Rejection(Reason.UNKNOWN_ROLLUP, "item.body.legs", detail)
    if bundle.is_encrypted:
        return Rejection(Reason.UNKNOWN_KIND, "item.body", "must not be encrypted to be forced; force its plaintext")
    return None
