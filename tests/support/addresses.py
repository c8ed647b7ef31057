"""Addresses for tests that need only a recipient. The commands and the SDKs refuse one that is not a public key."""

from sequencer.protocol.crypto.signatures import Ed25519Signer


def make_address(number: int) -> bytes:
    """Return the address of an account that has no funds in any genesis."""
    return Ed25519Signer(b"recipient".ljust(24) + number.to_bytes(8)).public_key
