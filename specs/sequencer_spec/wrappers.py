"""The Ethereum legs of a wrapper (wrappers.md, A36)."""

from functools import lru_cache
from math import ceil
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.encoding import DecodeError, decode, encode, require
from sequencer_spec.ethereum import (
    BASE_GAS,
    MIN_BASE_FEE,
    SET_CODE_TYPE,
    WORD_BYTES,
    Transaction,
    decode_transaction,
    get_address,
    is_sole_marker,
)
from sequencer_spec.evm_mailbox import Message
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.types.bundle import Bundle, Leg, TimeWindow
from sequencer_spec.types.encryption import compute_payer_marker
from sequencer_spec.types.genesis import EVM_VM, Genesis, Rollup
from sequencer_spec.types.inbox import FORCED_ONLY_ADDRESS
from sequencer_spec.types.outcome import Reason
from sequencer_spec.types.primitives import Digest, RollupId

MAX_WRAPPER_GAS = 8_000_000
ENTRY_BYTE_GAS = 4
DELIVERY_GAS = 70_000
DELIVERY_WORD_GAS = 25_000
PERMIT_GAS = 50_000
"""What a leg that sends messages adds to the declared gas of a geth rollup."""
COURIER_KEY = keccak(b"sequencer courier")
COURIER = get_address(COURIER_KEY)
_decode_transaction = lru_cache(1_024)(decode_transaction)


class WrappedTransaction(NamedTuple):
    """A transaction, with the index and the rollup of its leg, and its declared messages by key (A36)."""

    position: int
    rollup: RollupId
    transaction: Transaction
    messages: list[tuple[Digest, Message]]


def get_valid_until(bundle: Bundle) -> int:
    """Return the last second at which a wrapper may run, or 0 if it is plain (A36)."""
    first = next(leg for leg in bundle.legs if leg.gas > 0)
    windows = [condition for condition in first.conditions if isinstance(condition, TimeWindow)]
    return max((window.high_ms // 1_000 for window in windows), default=0)


def is_plain(bundle: Bundle) -> bool:
    """Return whether a wrapper is plain: it has no deadline, and carries unrelated transactions (A36)."""
    return get_valid_until(bundle) == 0


def is_opaque(bundle: Bundle, genesis: Genesis) -> bool:
    """Return whether a wrapper's Ethereum legs are all on attested rollups, so only executors decode them (A36)."""
    rollups = [genesis.get_rollup(leg.rollup) for leg in bundle.legs if leg.gas > 0]
    return all(rollup.executors and not rollup.is_secured for rollup in rollups)


def compute_entry_gas(entry: bytes) -> int:
    """Return the least gas that an opaque wrapper declares for an entry (A36b)."""
    return max(BASE_GAS, ENTRY_BYTE_GAS * len(entry))


def find_defect(transaction: Transaction, rollup: Rollup, bundle: Bundle, genesis: Genesis) -> Reason | None:
    """Return why a wrapper must not carry a transaction, given its chain, sender, fee and markers (A36b, step 3).

    Return None if it may carry the transaction.
    """
    if transaction.chain_id != rollup.chain_id:
        return Reason.WRONG_CHAIN
    if transaction.sender == COURIER:
        return Reason.BAD_SIGNATURE

    has_own_fees = rollup.vm != EVM_VM or (genesis.is_development and not rollup.executors)
    if transaction.max_fee < MIN_BASE_FEE and not has_own_fees:
        return Reason.UNDERPRICED

    if transaction.payer_markers and not is_sole_marker(transaction.payer_markers, compute_payer_marker(bundle)):
        return Reason.BAD_BINDING
    if any(address == FORCED_ONLY_ADDRESS for address, _ in transaction.access_list):
        return Reason.BAD_BINDING
    if transaction.markers and is_plain(bundle):
        return Reason.BAD_BINDING
    if transaction.type == SET_CODE_TYPE and not is_plain(bundle):
        return Reason.BAD_BINDING
    return None


def _decode_entry(entry: bytes, rollup: Rollup) -> Transaction:
    """Return the transaction in a wrapper's entry, or raise `DecodeError` if it is malformed (A36b, step 2)."""
    transaction = _decode_transaction(entry)
    require(transaction.type != SET_CODE_TYPE or rollup.vm == EVM_VM, "a geth rollup has no type 4", DecodeError)
    return transaction


def _list_opaque_transactions(bundle: Bundle, genesis: Genesis) -> list[WrappedTransaction]:
    """Return an opaque plain wrapper's transactions, skipping invalid entries and those above the spare gas (A36f)."""
    (leg,) = bundle.legs
    rollup = genesis.get_rollup(leg.rollup)
    spare_gas = leg.gas - sum(map(compute_entry_gas, leg.entries))

    found = []
    for entry in leg.entries:
        try:
            transaction = _decode_entry(entry, rollup)
        except DecodeError:
            continue
        extra_gas = transaction.gas - compute_entry_gas(entry)
        if find_defect(transaction, rollup, bundle, genesis) is None and extra_gas <= spare_gas:
            spare_gas -= extra_gas
            found.append(WrappedTransaction(position=0, rollup=rollup.id, transaction=transaction, messages=[]))
    return found


def list_transactions(bundle: Bundle, genesis: Genesis) -> list[WrappedTransaction]:
    """Return the transactions and declared messages of a wrapper's Ethereum legs (A36).

    An opaque plain wrapper skips bad entries. In any other wrapper they raise `DecodeError`.
    """
    if is_opaque(bundle, genesis) and is_plain(bundle):
        return _list_opaque_transactions(bundle, genesis)

    found = []
    for position, leg in enumerate(bundle.legs):
        if leg.gas == 0:
            continue

        rollup = genesis.get_rollup(leg.rollup)
        if is_plain(bundle):
            for entry in leg.entries:
                found.append(WrappedTransaction(position, rollup.id, _decode_entry(entry, rollup), messages=[]))
        else:
            transaction_entry, *message_entries = leg.entries
            transaction = _decode_entry(transaction_entry, rollup)
            messages = [decode(entry, Message) for entry in message_entries]
            keyed = [(message.compute_key(rollup.chain_id), message) for message in messages]
            found.append(WrappedTransaction(position, rollup.id, transaction, keyed))
    return found


def compute_extra(legs: list[tuple[int, Leg]]) -> Digest:
    """Return the `extra` by which a wrapper's binding covers its other legs, with their indices (A36b, step 6)."""
    if not legs:
        return ZERO_DIGEST
    return hash_tagged(Tag.OTHER_LEGS, encode([(index, leg.digest) for index, leg in legs]))


def compute_delivery_gas(message: Message) -> int:
    """Return what an arriving message adds to the declared gas of a wrapper's leg on a geth rollup (A36b, step 5)."""
    return DELIVERY_GAS + DELIVERY_WORD_GAS * ceil(len(message.payload) / WORD_BYTES)
