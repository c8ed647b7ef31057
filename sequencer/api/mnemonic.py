"""The well-known Ethereum accounts of a devnet, which are those of anvil and Hardhat."""

from __future__ import annotations

import hashlib
import hmac
from functools import cache

from coincurve import PrivateKey

MNEMONIC = "test test test test test test test test test test test junk"
ACCOUNT_COUNT = 10
_HARDENED = 1 << 31


@cache
def derive_key(index: int) -> bytes:
    """Return the private key of the mnemonic at the path m/44'/60'/0'/0/index (BIP-32, BIP-39)."""
    node = hmac.digest(b"Bitcoin seed", hashlib.pbkdf2_hmac("sha512", MNEMONIC.encode(), b"mnemonic", 2_048), "sha512")
    key, chain_code = PrivateKey(node[:32]), node[32:]
    for child in (44 + _HARDENED, 60 + _HARDENED, _HARDENED, 0, index):
        parent = b"\0" + key.secret if child >= _HARDENED else key.public_key.format()
        node = hmac.digest(chain_code, parent + child.to_bytes(4), "sha512")
        key, chain_code = key.add(node[:32]), node[32:]
    return key.secret
