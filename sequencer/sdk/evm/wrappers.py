"""Build the wrappers that a sender pays for, and check those that a gateway reports (A36)."""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec import structs

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.ethereum.binding import MARKER_GAS
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.mailbox import Message, read_sent
from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction
from sequencer.protocol.items.bundle import Bundle, BundleHeader, Leg, OutputReference
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import EVM_BUNDLE_KIND, EvmItem, compute_evm_bundle_id
from sequencer.protocol.items.extensions.wrapper import compute_extra, get_valid_until, make_legs, read_wrapper
from sequencer.protocol.items.stored_bundles import decode_stored
from sequencer.protocol.primitives import Address, Digest, Height
from sequencer.sdk.builder import BundleBuilder, choose_valid_until, declare_access
from sequencer.sdk.evm.signing import add_payer_marker, bind_and_sign
from sequencer.sdk.evm.types import LegReport, SignedItem

_ITEM_PREFIX = 0x93
"""The first byte of every item, and of no Ethereum transaction."""


@dataclass(frozen=True, slots=True)
class WrapperDraft:
    """Signed transactions and the legs of their wrapper, which still lacks a sequence number."""

    genesis: Genesis
    payer: Address
    item: SignedItem
    legs: tuple[Leg, ...]
    deps: tuple[Digest, ...]

    def build(self, sequence: int, height: Height, nonce_key: int = 0, *, block_time_ms: int = 0) -> Bundle:
        """Return the unsigned wrapper, which is valid from `height` until `choose_valid_until(block_time_ms)`."""
        return Bundle(
            network_id=self.genesis.network_id,
            payer=self.payer,
            nonce_key=nonce_key,
            sequence=sequence,
            valid_from=height,
            valid_until=choose_valid_until(block_time_ms),
            deps=self.deps,
            legs=self.legs,
        )


def draft_wrapper(
    genesis: Genesis,
    payer: Address,
    parts: Sequence[Transaction | BundleBuilder],
    keys: Sequence[bytes],
    valid_until: int,
    messages: Sequence[Sequence[Message]] = (),
    header: BundleHeader | None = None,
) -> WrapperDraft:
    """Bind and sign the transactions among the parts of a bundle, without a node.

    Args:
        genesis: The network, with its current rollups.
        payer: The sequencer account that pays for the wrapper.
        parts: Complete unsigned transactions, and builders whose legs and dependencies join the bundle at that place.
        keys: The key of each transaction's sender.
        valid_until: The last block timestamp, in seconds.
        messages: What each transaction sends through the mailbox. By default it sends nothing.
        header: Binds the transactions to this sequence number of the payer, so that nobody can resend them after an
            abort. That raises each gas limit by the cost of the marker.
    """
    rollups = {chain_id: rollup for rollup, chain_id in genesis.item_rules.chain_ids.items()}
    legs = list[Leg]()
    deps = list[Digest]()
    transactions = dict[int, Transaction]()
    for part in parts:
        if isinstance(part, Transaction):
            marked = header and add_payer_marker(structs.replace(part, gas=part.gas + MARKER_GAS), header)
            transactions[len(legs)] = marked or part
            legs.append(Leg(rollups[part.chain_id or 0], payer, (), (), ()))
        else:
            legs += [_shift_references(leg, len(legs)) for leg in part.legs]
            deps += part.deps
    # The binding covers the other legs, so their access sets must be final by then.
    declared = declare_access(
        Bundle(
            network_id=genesis.network_id,
            payer=payer,
            nonce_key=0,
            sequence=0,
            valid_from=0,
            valid_until=0,
            deps=(),
            legs=tuple(legs),
        ),
        genesis,
    ).legs
    extra = compute_extra([transactions.get(index, leg) for index, leg in enumerate(declared)])
    item = bind_and_sign(genesis.network_id, list(transactions.values()), keys, valid_until, extra=extra)
    signed = dict(zip(transactions, item.transactions, strict=True))
    bound = [signed.get(index, leg) for index, leg in enumerate(declared)]
    sent = dict(zip(transactions, messages, strict=False))
    return WrapperDraft(genesis, payer, item, make_legs(bound, sent, payer, valid_until, genesis.item_rules), (*deps,))


def _shift_references(leg: Leg, offset: int) -> Leg:
    """Return a copy of a leg whose output references allow for `offset` further legs at the start of the bundle."""
    operations = []
    for operation in leg.operations:
        arguments = (
            OutputReference(argument.leg + offset, argument.name) if isinstance(argument, OutputReference) else argument
            for argument in operation.arguments
        )
        operations.append(structs.replace(operation, arguments=tuple(arguments)))
    return structs.replace(leg, operations=tuple(operations))


def list_messages(leg: LegReport) -> list[Message]:
    """Return the messages that a simulated leg has sent."""
    logs = (Log(log["address"], log["topics"], log["data"]) for log in leg.logs)
    return [Message.from_log(log) for log in logs if read_sent(log)]


def identify_wrapper(encoded: bytes, digest: Digest, genesis: Genesis) -> Digest:
    """Return the id of the wrapper whose outcome is that of the bundle or leg with the hash `digest`.

    Raises:
        VerificationError: The wrapper does not validly carry it.
        LocalError: It is a plain transaction, which can fail although its wrapper commits.
    """
    bundle = decode_stored(encoded, Bundle, "wrapper")
    rules = genesis.item_rules
    hashes = []
    if bundle.ethereum_gas and bundle.ethereum_gas.keys() <= rules.chain_ids.keys():
        wrapper = read_wrapper(bundle, rules)
        hashes = [leg.transaction.hash for leg in wrapper.legs]
        if wrapper.is_plain and digest in hashes:
            problem = "only the publication of a plain transaction on an external rollup has a proof"
            raise LocalError(f"id: {problem}; pass the id of its wrapper, 0x{bundle.id.hex()}")
        if hashes and not wrapper.is_plain:
            hashes.append(compute_evm_bundle_id(hashes))
    if digest not in (bundle.id, *hashes):
        raise VerificationError("wrapper: carries other transactions", check="receipt.legs")
    return bundle.id


def open_wrapper(encoded: bytes, item: SignedItem, genesis: Genesis) -> Bundle:
    """Decode a gateway's wrapper. Raise `VerificationError` unless it carries the item's transactions."""
    wrapper = decode_stored(encoded, Bundle, "wrapper")
    raws = [transaction.raw for transaction in item.transactions]
    if item.valid_until:
        is_carried = [leg.entries[0] if leg.gas else None for leg in wrapper.legs] == raws
        # Anyone can put a leg into a plain wrapper, which commits although executors skip that leg (A36f).
        is_carried = is_carried and get_valid_until(wrapper) == item.valid_until
    else:
        is_carried = bool(wrapper.legs[0].gas) and wrapper.no_verdict and raws[0] in wrapper.legs[0].entries
    # Validators do not decode the transactions, so a hostile rollup could claim to have run those of another (A36g).
    chain_ids = [genesis.item_rules.chain_ids.get(leg.rollup) for leg in wrapper.legs]
    if not is_carried or chain_ids != [transaction.chain_id for transaction in item.transactions]:
        raise VerificationError("wrapper: carries other transactions", check="receipt.legs")
    return wrapper


def decode_item(data: bytes) -> SignedItem:
    """Return the transactions of an encoded wrapper, or of an item for embedded rollups that has no conditions.

    The data may also be a raw transaction, which is what the journals of earlier releases have.
    """
    if data[0] != _ITEM_PREFIX:
        return SignedItem((decode_transaction(data),))
    if data[1] == EVM_BUNDLE_KIND:
        wire = decode(data, EvmItem, "item")
        return SignedItem(tuple(map(decode_transaction, wire.transactions)), wire.body.valid_until)
    signed = decode_stored(data, SignedBundle, "item")
    transactions = tuple(decode_transaction(leg.entries[0]) for leg in signed.bundle.legs if leg.gas)
    return SignedItem(transactions, get_valid_until(signed.bundle), wrapper=signed)
