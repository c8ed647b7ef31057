"""Seal transactions, and open or check the resulting entries."""

from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from secrets import token_bytes
from typing import NamedTuple

from sequencer.protocol.display import readable
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.sdk.private_rollups.keys import Secret, encrypt
from sequencer.sdk.private_rollups.padding import pad, unpad

ENTRY_INFO = b"sequencer private entry 1"
_HASH_BYTES = 32
_SALT_BYTES = 32
MAX_TRANSACTION_BYTES = 32 * 1_024 - _SALT_BYTES - 1
"""A longer transaction would be padded to the size of a whole bundle."""


@readable(hidden=["opening"])
class SealedTransaction(NamedTuple):
    """A transaction that is encrypted to a private rollup."""

    entry: bytes
    """What goes into the leg: the hash of the opening, followed by its ciphertext."""
    opening: bytes
    """A random salt and the transaction. Give it only to those who may read the transaction."""


def seal(transaction: bytes, public_key: bytes) -> SealedTransaction:
    """Encrypt a signed transaction to a private rollup. Each call gives another entry.

    Raises:
        LocalError: The key is invalid, or the transaction is empty or has more than 32,735 bytes.
    """
    if not 0 < len(transaction) <= MAX_TRANSACTION_BYTES:
        raise LocalError(f"transaction: must have 1 to {MAX_TRANSACTION_BYTES} bytes, not {len(transaction)}")
    opening = pad(token_bytes(_SALT_BYTES) + transaction)
    entry = sha256(opening).digest() + encrypt(opening, public_key, ENTRY_INFO)
    return SealedTransaction(entry, opening)


def disclose(entry: bytes, opening: bytes) -> bytes:
    """Return the only transaction that the rollup can run for an entry. This needs no key.

    Raises:
        VerificationError: The opening is malformed or belongs to another entry.
    """
    if sha256(opening).digest() != entry[:_HASH_BYTES]:
        raise VerificationError("opening: belongs to another entry", check="opening")
    transaction = unpad(opening)[_SALT_BYTES:]
    if not transaction:
        raise VerificationError("opening: has no transaction", check="opening")
    return transaction


def open_entry(entry: bytes, secrets: Iterable[Secret]) -> bytes | None:
    """Return an entry's transaction, or None if it opens with none of these secrets."""
    for secret in secrets:
        opening = secret.decrypt(entry[_HASH_BYTES:], ENTRY_INFO)
        if opening is not None:
            with suppress(VerificationError):
                return disclose(entry, opening)
    return None
