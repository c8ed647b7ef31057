"""A contract that writes and reads ranges of storage slots, with which tests grow a state."""

from dataclasses import replace

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import list_account_entries, make_storage_key
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.state.state_tree import StateEntry

ADDRESS = (0x51075).to_bytes(20)
_CODE = bytes.fromhex(
    "5f5f35"  # sum = 0; i = word 0
    "5b805f5260205f20"  # loop: slot = keccak(i)
    "604035156017576040358155"  # if word 2: sstore(slot, word 2)
    "5b5482019150"  # sum += sload(slot)
    "600101602035811060035750"  # while ++i < word 1
    "5f5260205ff3"  # return sum
)


def deploy(rollup: Rollup) -> Rollup:
    """Return the rollup with the contract in its first state."""
    return replace(rollup, state=tuple(sorted([*rollup.state, *list_account_entries(ADDRESS, code=_CODE)])))


def make_entry(number: int, value: int) -> StateEntry:
    """Return the state entry of one of the contract's slots."""
    return make_storage_key(ADDRESS, int.from_bytes(keccak(number.to_bytes(32)))), value.to_bytes(32).lstrip(b"\0")


def make_call(rollup: Rollup, slots: range, value: int = 0) -> Transaction:
    """Return a call that sets up to 700 slots to a value, or reads up to 7,000 if it is 0, and returns their sum."""
    data = b"".join(word.to_bytes(32) for word in (slots.start, slots.stop, value))
    return Transaction(chain_id=rollup.chain_id, gas=16_000_000, to=ADDRESS, data=data)
