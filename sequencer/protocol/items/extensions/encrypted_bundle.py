"""Encrypted bundles, whose content the validators can read only after its position in the log is final (H4, H5).

An encrypted bundle is a system item with the operation `decrypt(gas)`. Its payer, sequence number and fee are public
and work like those of any bundle. The entries of its leg are ciphertexts of another item, the plaintext, for up to two
committees. The plaintext is bound to the encrypted bundle, so it is useless to anyone who reads it later.

For example, Alice signs a swap of 300 bytes with her sequence number 7. `make_encrypted_bundle` pads it to 512 bytes,
encrypts it, and returns a bundle that also has the number 7, which she signs too. Admitting that bundle uses the
number, so nobody can submit the decrypted swap a second time.
"""

from collections.abc import Sequence

from msgspec import structs

from sequencer.protocol.codec import encode
from sequencer.protocol.crypto import pvss
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.items.bundle import DECRYPT, Bundle, BundleHeader, Leg, Operation
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest
from sequencer.protocol.share_allocation import MAX_SHARES_PER_BLOCK, ShareAllocation

MAX_CIPHERTEXTS = 2
"""A client encrypts for the current and the next committee, because the epoch can end before the bundle is ordered."""
MAX_ENCRYPTED_PER_BLOCK = 64
MIN_PADDED_BYTES = 512

_PADDING_START = b"\x80"


def get_block_capacity(allocation: ShareAllocation | None) -> int:
    """Return the number of encrypted bundles that one block admits (H6)."""
    share_count = 1 if allocation is None else len(allocation.recipients.keys)
    return max(1, min(MAX_ENCRYPTED_PER_BLOCK, MAX_SHARES_PER_BLOCK // share_count))


def get_declared_gas(encrypted: Bundle) -> int:
    """Return the most gas that the plaintext may have. The bundle must have passed its stateless checks."""
    gas = encrypted.legs[0].operations[0].arguments[0]
    assert isinstance(gas, int)
    return gas


def compute_label(header: Bundle | BundleHeader, gas: int) -> Digest:
    """Return the label that binds a ciphertext to the public fields of its encrypted bundle (H4)."""
    fields = (header.payer, header.nonce_key, header.sequence, header.valid_from, header.valid_until, gas)
    return hash_tagged(Tag.ENCRYPTION_LABEL, header.network_id, encode(fields))


def compute_payer_marker(header: Bundle | BundleHeader) -> Digest:
    """Return the access list key that binds an Ethereum transaction to a payer's sequence number (H5)."""
    return hash_tagged(Tag.PAYER_MARKER, header.network_id, encode((header.payer, header.nonce_key, header.sequence)))


def pad(item: bytes) -> bytes:
    """Hide an item's exact length by padding it to a power of two, as in ISO/IEC 7816-4."""
    padded_length = max(MIN_PADDED_BYTES, 1 << len(item).bit_length())
    return (item + _PADDING_START).ljust(padded_length, b"\0")


def unpad(padded: bytes) -> bytes | None:
    """Return the item, or None if the padding is invalid. Any padded length is valid."""
    stripped = padded.rstrip(b"\0")
    return stripped[:-1] if stripped.endswith(_PADDING_START) else None


def make_encrypted_bundle(
    item: bytes, header: Bundle | BundleHeader, recipients: Sequence[pvss.Recipients], seed: bytes, gas: int = 0
) -> Bundle:
    """Return the unsigned encrypted bundle for an item.

    Args:
        item: A signed bundle with the payer, nonce key and sequence number of `header`, or Ethereum transactions that
            carry `compute_payer_marker(header)`.
        header: The public fields.
        recipients: Those of one or two committees. Equal recipients get one ciphertext.
        seed: 32 secret random bytes, which may be reused for other items.
        gas: At least the sum of the Ethereum transactions' gas limits. It is public.
    """
    label = compute_label(header, gas)
    ciphertexts = tuple(pvss.encrypt(pad(item), label, recipient, seed) for recipient in dict.fromkeys(recipients))
    leg = Leg(SYSTEM_NAMESPACE, header.payer, (), (Operation(DECRYPT, (gas,)),), None, ciphertexts)
    fields = {field.name: getattr(header, field.name) for field in structs.fields(BundleHeader)}
    return Bundle(**fields, deps=(), legs=(leg,))
