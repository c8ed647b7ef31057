"""The binding, which makes each transaction of a bundle invalid outside that bundle (A30).

Every transaction has one access list entry for `MARKER_ADDRESS`. Its only storage key is a hash of the whole bundle,
so the transaction's ordinary signature covers the other transactions as well.
"""

from collections.abc import Sequence

from msgspec import structs

from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import Transaction

MARKER_ADDRESS = (0xB0D1).to_bytes(20)
MARKER_GAS = 4_300
"""The intrinsic gas of the access list entry."""
NO_EXTRA = bytes(32)


def compute_binding(network_id: bytes, valid_until: int, extra: bytes, transactions: Sequence[Transaction]) -> bytes:
    """Return the storage key that marks the transactions as one bundle. It does not cover fees or access lists.

    The key is the Keccak hash of Solidity's `abi.encode(bytes32 networkId, uint64 validUntil, bytes32 extra, legs)`,
    with legs of `(uint256 chainId, address from, uint64 nonce, uint64 gas, bytes to, uint256 value, bytes32
    dataHash)`.

    Args:
        network_id: The 32-byte network id.
        valid_until: The last block timestamp, in seconds, at which the bundle may execute.
        extra: `NO_EXTRA`, or a hash of further terms such as conditions.
        transactions: The legs in order. They need a `sender` but no signature.
    """
    legs = [_encode_leg(transaction) for transaction in transactions]
    offset = 32 * len(legs)
    offsets = []
    for leg in legs:
        offsets.append(offset)
        offset += len(leg)
    return keccak(
        network_id + _encode_words(valid_until) + extra + _encode_words(128, len(legs), *offsets) + b"".join(legs)
    )


def _encode_leg(leg: Transaction) -> bytes:
    head = _encode_words(leg.chain_id or 0, int.from_bytes(leg.sender), leg.nonce, leg.gas, 7 * 32, leg.value)
    return head + keccak(leg.data) + _encode_words(len(leg.to)) + (leg.to and leg.to.ljust(32, b"\0"))


def _encode_words(*values: int) -> bytes:
    return b"".join([value.to_bytes(32) for value in values])


def get_markers(transaction: Transaction) -> list[tuple[bytes, ...]]:
    """Return the storage keys of each marker entry. A leg has `[(binding,)]`, and a plain transaction has `[]`."""
    return [keys for address, keys in transaction.access_list if address == MARKER_ADDRESS]


def check_markers(legs: Sequence[Transaction], binding: bytes) -> tuple[int, str] | None:
    """Return the index of the first leg that is not marked with exactly this binding, and the reason.

    Return None if every leg has the binding.
    """
    for index, leg in enumerate(legs):
        if get_markers(leg) != [(binding,)]:
            remedy = f"its 0xb0d1 access list entry must be 0x{binding.hex()}"
            return index, f"transaction is not bound to this bundle; {remedy}"
    return None


def check_nonce_order(legs: Sequence[Transaction]) -> tuple[int, str] | None:
    """Return the index of the first leg that does not follow its sender's earlier leg on its chain, and the reason.

    Return None if all nonces are consecutive.
    """
    last: dict[tuple[int | None, bytes], int] = {}
    for index, leg in enumerate(legs):
        if (earlier := last.get((leg.chain_id, leg.sender), leg.nonce - 1)) != leg.nonce - 1:
            return index, f"has nonce {leg.nonce}, but follows its sender's leg with nonce {earlier}"
        last[leg.chain_id, leg.sender] = leg.nonce
    return None


def add_marker(transaction: Transaction, binding: bytes) -> Transaction:
    """Return an unsigned transaction with the marker entry appended to its access list."""
    return structs.replace(transaction, access_list=(*transaction.access_list, (MARKER_ADDRESS, (binding,))))
