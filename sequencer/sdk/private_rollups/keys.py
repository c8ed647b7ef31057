"""The secrets of a private rollup, their files, and encryption to them with HPKE (RFC 9180)."""

import hmac
import re
from collections.abc import Collection
from contextlib import suppress
from hashlib import shake_256
from pathlib import Path
from secrets import token_bytes

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hpke
from cryptography.hazmat.primitives.asymmetric.mlkem import MLKEM768PrivateKey, MLKEM768PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey

from sequencer.api.durable_files import create_file, make_directory
from sequencer.api.file_lookups import list_matches
from sequencer.api.user_files import FileError, read_hex_secret
from sequencer.protocol.errors import LocalError

# Ciphertexts stay public for ever, so they must also resist a future quantum computer.
_SUITE = hpke.Suite(hpke.KEM.MLKEM768_X25519, hpke.KDF.HKDF_SHA256, hpke.AEAD.CHACHA20_POLY1305)
_SECRET_BYTES = 32
_X25519_BYTES = 32
_MLKEM_SEED_BYTES = 64


class Secret:
    """The keys that follow from one secret of 32 bytes."""

    def __init__(self, seed: bytes) -> None:
        expanded = shake_256(seed).digest(_MLKEM_SEED_BYTES + _X25519_BYTES)
        mlkem = MLKEM768PrivateKey.from_seed_bytes(expanded[:_MLKEM_SEED_BYTES])
        x25519 = X25519PrivateKey.from_private_bytes(expanded[_MLKEM_SEED_BYTES:])
        self._private_key = hpke.MLKEM768X25519PrivateKey(mlkem, x25519)
        self.public_key = mlkem.public_key().public_bytes_raw() + x25519.public_key().public_bytes_raw()
        self.hash_key = hmac.digest(seed, b"sequencer private hash 1", "sha256")

    def decrypt(self, ciphertext: bytes, info: bytes) -> bytes | None:
        """Return the plaintext, or None unless it was encrypted to this secret with the same `info`."""
        try:
            return _SUITE.decrypt(ciphertext, self._private_key, info=info)
        except InvalidTag:
            return None


def encrypt(plaintext: bytes, public_key: bytes, info: bytes) -> bytes:
    """Encrypt for the purpose that `info` names, or raise `LocalError` if the key is invalid."""
    try:
        mlkem = MLKEM768PublicKey.from_public_bytes(public_key[:-_X25519_BYTES])
        x25519 = X25519PublicKey.from_public_bytes(public_key[-_X25519_BYTES:])
        return _SUITE.encrypt(plaintext, hpke.MLKEM768X25519PublicKey(mlkem, x25519), info=info)
    except TypeError, ValueError:
        raise LocalError("public_key: is invalid; pass the 1,216 bytes whose hex is in the .pub file") from None


def create_secret(directory: Path | str, first_block: int = 0) -> bytes:
    """Create a secret that applies from a block of the rollup on, and return its public key.

    Both are written in hex to the directory, as `FIRST_BLOCK.secret` and `FIRST_BLOCK.pub`.

    Raises:
        LocalError: The number is negative or already has a secret.
    """
    if first_block < 0:
        raise LocalError("first_block: must not be negative")
    path = Path(directory, f"{first_block:d}.secret")
    make_directory(path.parent)
    seed = token_bytes(_SECRET_BYTES)
    try:
        create_file(path, seed.hex().encode())
    except FileExistsError:
        raise LocalError(f"first_block: {path} exists; keep it, and name a future block to change the key") from None
    public_key = Secret(seed).public_key
    path.with_suffix(".pub").write_text(public_key.hex())
    return public_key


def read_secrets(directory: Path) -> dict[int, Secret]:
    """Return the secrets in a directory by their first blocks, or raise `LocalError`."""
    secrets = {}
    for path in list_matches(directory, "*.secret"):
        if not re.fullmatch("0|[1-9][0-9]*", path.stem):
            raise LocalError(f"secrets: {path} must be named FIRST_BLOCK.secret; copy it again")
        try:
            secrets[int(path.stem)] = Secret(read_hex_secret(path))
        except FileError as error:
            raise LocalError(f"secrets: {error}; copy it again") from None
    if 0 not in secrets:
        remedy = "copy all secrets from another executor, or call create_secret for a new rollup"
        raise LocalError(f"secrets: {directory.absolute() / '0.secret'} is missing; {remedy}")
    return secrets


class SecretUsage:
    """Remembers in a file how far a client has run and with which secrets, to notice a secret that comes too late.

    Such a secret changes the hashes of existing blocks, for which the executor could only blame the chain.
    """

    def __init__(self, path: Path, first_blocks: Collection[int]) -> None:
        """Raise `LocalError` unless the blocks that have run keep their secrets, which are given by first block."""
        self._path = path
        self._first_blocks = sorted(first_blocks)
        self._number = 0
        used = {0}
        with suppress(FileNotFoundError, msgspec.DecodeError):  # The file only explains a fault, so it is not synced.
            self._number, used = msgspec.json.decode(path.read_bytes(), type=tuple[int, set[int]])
        changed = [first for first in used.symmetric_difference(first_blocks) if first <= self._number]
        if not changed:
            return
        first = min(changed)
        if first in used:
            raise LocalError(f"secrets: {first}.secret is missing; copy it from a backup or another executor")
        remedy = "rename it to a future block or, if the other executors have used it, repair this one"
        raise LocalError(f"secrets: {first}.secret is late, as block {self._number} has run; {remedy}")

    def record(self, number: int) -> None:
        """Note that the client has committed a block."""
        if number > self._number:
            self._number = number
            draft = self._path.with_suffix(".new")
            draft.write_bytes(msgspec.json.encode((number, self._first_blocks)))
            draft.replace(self._path)
