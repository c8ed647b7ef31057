"""The Ethereum legs of a wrapper (wrappers.md, A36)."""

from functools import lru_cache
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.encoding import decode, encode
from sequencer_spec.ethereum import Transaction, decode_transaction, get_address
from sequencer_spec.evm_mailbox import Message
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.types.bundle import Bundle, Leg, TimeWindow
from sequencer_spec.types.genesis import EVM_VM, Genesis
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


def list_transactions(bundle: Bundle, genesis: Genesis) -> list[WrappedTransaction]:
    """Decode the entries of the Ethereum legs, or raise `DecodeError`."""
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
