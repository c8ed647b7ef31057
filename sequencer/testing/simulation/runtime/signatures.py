"""A fast replacement for Ed25519 signatures in simulations.

A simulated signature is a keyed BLAKE2b hash of the message, and the verifier knows every secret. Byzantine behaviours
receive only their own signer, so they cannot forge signatures. The public keys are real Ed25519 keys, which a valid
genesis requires.
"""

from functools import lru_cache
from hashlib import blake2b

from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.signatures import SEED_BYTES, SIGNATURE_BYTES, Ed25519Signer, Verifier

_SECRET_BYTES = 32
_CACHE_SIZE = 4_096
"""The number of cached signatures. Every peer verifies the same ones."""


class SimulatedSigner:
    """The signer for one simulated key."""

    __slots__ = ("_public_key", "_secret")

    def __init__(self, public_key: bytes, secret: bytes) -> None:
        self._public_key = public_key
        self._secret = secret

    @property
    def public_key(self) -> bytes:
        """The 32-byte public key."""
        return self._public_key

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of `message`."""
        return _compute_signature(self._secret, message)


class SimulatedScheme:
    """The registry of keys for one simulated network."""

    def __init__(self) -> None:
        self._secrets: dict[bytes, bytes] = {}

    def make_signer(self, name: str) -> SimulatedSigner:
        """Return the signer called `name`; the same name gives the same key in every scheme."""
        public_key, secret = _make_key(name)
        self._secrets[public_key] = secret
        return SimulatedSigner(public_key, secret)

    def make_verifier(self) -> Verifier:
        """Return a function that verifies the signatures of this scheme's signers."""
        secrets = self._secrets

        def verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
            return public_key in secrets and signature == _compute_signature(secrets[public_key], message)

        return verify


@lru_cache(maxsize=_CACHE_SIZE)
def _compute_signature(secret: bytes, message: bytes) -> bytes:
    return blake2b(message, digest_size=SIGNATURE_BYTES, key=secret).digest()


@lru_cache(maxsize=1_024)
def _make_key(name: str) -> tuple[bytes, bytes]:
    seed = hash_tagged(Tag.SCHEDULE, b"simulated key", name.encode())[:SEED_BYTES]
    secret = blake2b(seed, digest_size=_SECRET_BYTES, person=b"token").digest()
    return Ed25519Signer(seed).public_key, secret
