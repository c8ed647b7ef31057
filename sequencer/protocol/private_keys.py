"""The secret keys that belong to one registration of a validator (K2)."""

from dataclasses import dataclass, field

from sequencer.protocol.crypto.signatures import Signer


@dataclass(frozen=True, slots=True)
class PrivateKeys:
    """A validator's secret keys for consensus, L1 checkpoints and decryption.

    A node is a member of each committee that contains the public key of `signer`.
    """

    signer: Signer
    """The consensus key."""
    l1_key: bytes | None = field(default=None, repr=False)
    """The 32-byte secp256k1 key of `Validator.l1_address`."""
    decryption_key: bytes | None = field(default=None, repr=False)
    """The 32-byte secp256k1 key of `Validator.encryption_key`."""
