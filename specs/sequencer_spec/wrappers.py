"""The Ethereum legs of a wrapper (wrappers.md, A36)."""

from functools import lru_cache
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.encoding import DecodeError, decode, encode
from sequencer_spec.ethereum import MIN_BASE_FEE, Transaction, decode_transaction, get_address
from sequencer_spec.evm_mailbox import Message
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.bundle import Bundle, Leg, TimeWindow
from sequencer_spec.types.encryption import compute_payer_marker
from sequencer_spec.types.genesis import EVM_VM, Genesis, Rollup
from sequencer_spec.types.inbox import FORCED_ONLY_ADDRESS
from sequencer_spec.types.outcome import Reason
from sequencer_spec.types.primitives import Digest, RollupId

MAX_WRAPPER_GAS = 8_000_000
PERMIT_GAS = 50_000
"""What a leg that sends messages adds to the declared gas of a geth rollup."""
COURIER_KEY = keccak(b"sequencer courier")
COURIER = get_address(COURIER_KEY)
_decode_transaction = lru_cache(1_024)(decode_transaction)


class WrappedTransaction(NamedTuple):
    """A transaction, with the index and the rollup of its leg, and its declared messages by key."""

    position: int
    rollup: RollupId
    transaction: Transaction
    messages: list[tuple[Digest, Message]]


def get_valid_until(bundle: Bundle) -> int:
    """Return the last second at which a wrapper may run, or 0 if it is plain."""
    first = next(leg for leg in bundle.legs if leg.gas)
    return max((each.high_ms // 1_000 for each in first.conditions if isinstance(each, TimeWindow)), default=0)


def is_opaque(bundle: Bundle, genesis: Genesis) -> bool:
    """Return whether only executors check the wrapper's entries."""
    rollups = [genesis.get_rollup(leg.rollup) for leg in bundle.legs if leg.gas]
    return all(rollup.executors and not rollup.is_secured for rollup in rollups)


def compute_entry_gas(entry: bytes) -> int:
    """Return the least gas that an opaque wrapper declares for an entry."""
    return max(21_000, 4 * len(entry))


def find_defect(transaction: Transaction, rollup: Rollup, bundle: Bundle, genesis: Genesis) -> Reason | None:
    """Return the reason for which a transaction fails step 3, if it does."""
    has_own_fees = rollup.vm != EVM_VM or (genesis.is_development and not rollup.executors)
    is_plain = get_valid_until(bundle) == 0
    for condition, reason in (
        (transaction.chain_id == rollup.chain_id, Reason.WRONG_CHAIN),
        (transaction.sender != COURIER, Reason.BAD_SIGNATURE),
        (transaction.max_fee >= MIN_BASE_FEE or has_own_fees, Reason.UNDERPRICED),
        (transaction.payer_markers in ([], [(compute_payer_marker(bundle),)]), Reason.BAD_BINDING),
        (FORCED_ONLY_ADDRESS not in dict(transaction.access_list), Reason.BAD_BINDING),
        (not transaction.markers if is_plain else transaction.type != 4, Reason.BAD_BINDING),
    ):
        if not condition:
            return reason
    return None


def _list_opaque_transactions(bundle: Bundle, genesis: Genesis) -> list[WrappedTransaction]:
    (leg,) = bundle.legs
    rollup = genesis.get_rollup(leg.rollup)
    spare_gas = leg.gas - sum(map(compute_entry_gas, leg.entries))
    found = []
    for entry in leg.entries:
        try:
            transaction = _decode_transaction(entry, rollup.vm == EVM_VM)
        except DecodeError:
            continue
        extra_gas = transaction.gas - compute_entry_gas(entry)
        if find_defect(transaction, rollup, bundle, genesis) is None and extra_gas <= spare_gas:
            spare_gas -= extra_gas
            found.append(WrappedTransaction(0, rollup.id, transaction, []))
    return found


def list_transactions(bundle: Bundle, genesis: Genesis) -> list[WrappedTransaction]:
    """Decode the entries of the Ethereum legs, or raise `DecodeError`. An opaque plain wrapper skips bad ones."""
    if is_opaque(bundle, genesis) and get_valid_until(bundle) == 0:
        return _list_opaque_transactions(bundle, genesis)
    found = []
    for position, leg in enumerate(bundle.legs):
        count = 1 if get_valid_until(bundle) else len(leg.entries)
        for raw in leg.entries[:count] if leg.gas else ():
            transaction = _decode_transaction(raw, genesis.get_rollup(leg.rollup).vm == EVM_VM)
            messages = [decode(entry, Message) for entry in leg.entries[count:]]
            keyed = [(each.compute_key(genesis.get_rollup(leg.rollup).chain_id), each) for each in messages]
            found.append(WrappedTransaction(position, leg.rollup, transaction, keyed))
    return found


def compute_extra(legs: list[tuple[int, Leg]]) -> Digest:
    """Return the `extra` of the binding, given the other legs with their indices."""
    return hash_tagged(Tag.OTHER_LEGS, encode([(index, leg.digest) for index, leg in legs])) if legs else bytes(32)


def compute_delivery_gas(message: Message) -> int:
    """Return what a message adds to the declared gas of a geth rollup."""
    return 70_000 + 25_000 * -(-len(message.payload) // 32)
