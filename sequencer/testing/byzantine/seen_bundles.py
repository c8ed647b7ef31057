"""List the bundles that an event brings to a node, so that a behaviour can censor or front-run them."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.codec import decode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.transaction import (
    InvalidTransactionError,
    Transaction,
    get_impersonated_sender,
    parse_transaction,
    recover_sender,
)
from sequencer.protocol.host.events import ItemsGossiped, ItemsSubmitted, L1EntriesFinalized, MessageReceived
from sequencer.protocol.host.peer_messages import Batches, SyncResponse
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import EvmItem
from sequencer.protocol.items.extensions.inbox import ForcedItem, decode_entry
from sequencer.protocol.items.item import peek_client_item_id
from sequencer.protocol.primitives import Digest
from sequencer.testing.byzantine.host import Event


@dataclass(frozen=True, slots=True)
class SeenBundle:
    """A well-formed bundle of either kind, which may still be invalid."""

    id: Digest
    signers: tuple[bytes, ...]
    """The addresses of its payer and its legs' signers, or those of its Ethereum transactions' senders."""
    bundle: Bundle | None = None
    """None for Ethereum transactions."""
    transactions: tuple[Transaction, ...] = ()
    """Its Ethereum transactions. A plain one counts as a bundle."""


def list_bundles(event: Event) -> list[SeenBundle]:
    """Return the bundles that an event brings from a client, from gossip, from a peer's batches or from the L1.

    The list is empty for any other event. An encrypted bundle shows only its payer.
    """
    return [bundle for item in _list_items(event) if (bundle := _decode_bundle(item)) is not None]


def _list_items(event: Event) -> Sequence[bytes]:
    match event:
        case ItemsSubmitted(_, items) | ItemsGossiped(items):
            return items
        case MessageReceived(_, Batch() as batch):
            return _unpack([batch])
        case MessageReceived(_, Batches() as response):
            return _unpack(response.batches)
        case MessageReceived(_, SyncResponse() as response):
            return _unpack(batch for block in response.blocks for batch in block.batches)
        case L1EntriesFinalized(block):
            return [entry.item for entry in map(decode_entry, block.entries) if isinstance(entry, ForcedItem)]
        case _:
            return ()


def _unpack(batches: Iterable[Batch]) -> list[bytes]:
    return [item for batch in batches for item in decode_payload(batch.payload)]


def _decode_bundle(item: bytes) -> SeenBundle | None:
    with suppress(DecodeError):
        bundle = decode(item, SignedBundle, "item").bundle
        return SeenBundle(bundle.id, tuple(bundle.signers), bundle)
    with suppress(DecodeError, InvalidTransactionError):
        parsed = map(parse_transaction, decode(item, EvmItem, "item").transactions)
        transactions = tuple(recover_sender(each, get_impersonated_sender(each)) for each in parsed)
        senders = tuple(dict.fromkeys(transaction.sender for transaction in transactions))
        return SeenBundle(peek_client_item_id(item), senders, transactions=transactions)
    return None
