"""Parse TCP multiaddresses and derive libp2p peer ids.

This module avoids importing libp2p, which is slow to load, so that the CLI can create and inspect node homes quickly.
"""

from __future__ import annotations

import ipaddress
from typing import Final

from nacl.signing import SigningKey

from p2p.errors import ConfigurationError

_NAME_PROTOCOLS: Final = ("dns", "dns4", "dns6")
_ALPHABET: Final = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_ED25519_KEY_PREFIX: Final = b"\x08\x01\x12\x20"
"""The start of libp2p's `PublicKey` protobuf message: key type Ed25519, followed by 32 bytes of data."""
_IDENTITY_MULTIHASH_PREFIX: Final = b"\x00\x24"
"""The header of a 36-byte identity multihash. libp2p embeds short keys in the peer id without hashing them."""
_MULTIHASH_CODES: Final = (0x00, 0x12)  # identity and sha2-256
_MAX_PEER_ID_LENGTH: Final = 64


def parse_address(address: str) -> tuple[str, int]:
    """Return the host and port of /ip4/HOST/tcp/PORT. ip6, dns, dns4 and dns6 are also accepted.

    Raises:
        ConfigurationError: The address has any other form.
    """
    parts = address.split("/")
    if len(parts) != 5 or parts[0] or parts[3] != "tcp" or not parts[4].isascii() or not parts[4].isdigit():
        raise ConfigurationError(f"address {address!r}: expected /ip4/HOST/tcp/PORT")
    protocol, host, port = parts[1], parts[2], int(parts[4])
    if port > 0xFFFF:
        raise ConfigurationError(f"address {address!r}: the port is above 65535")
    if protocol in ("ip4", "ip6"):
        _verify_ip(address, protocol, host)
    elif protocol not in _NAME_PROTOCOLS or not host:
        raise ConfigurationError(f"address {address!r}: {protocol!r} is not one of ip4, ip6, dns, dns4, dns6")
    return host, port


def format_address(host: str, port: int) -> str:
    """Return the multiaddress of an IP address and port."""
    return f"/ip{ipaddress.ip_address(host).version}/{host}/tcp/{port}"


def _verify_ip(address: str, protocol: str, host: str) -> None:
    try:
        version = ipaddress.ip_address(host).version
    except ValueError as error:
        raise ConfigurationError(f"address {address!r}: {error}") from error
    if protocol != f"ip{version}":
        raise ConfigurationError(f"address {address!r}: {host} is not {protocol}")


def compute_peer_id(seed: bytes) -> str:
    """Return the base58 peer id of the Ed25519 key of `seed` (32 bytes)."""
    key = bytes(SigningKey(seed).verify_key)
    return encode_base58(_IDENTITY_MULTIHASH_PREFIX + _ED25519_KEY_PREFIX + key)


def is_peer_id(text: object) -> bool:
    """Return whether `text` is a base58-encoded identity or SHA-256 multihash."""
    if not isinstance(text, str) or not 0 < len(text) <= _MAX_PEER_ID_LENGTH or set(text) - set(_ALPHABET):
        return False
    number = 0
    for character in text:
        number = number * 58 + _ALPHABET.index(character)
    data = number.to_bytes((number.bit_length() + 7) // 8, "big")
    data = bytes(len(text) - len(text.lstrip(_ALPHABET[0]))) + data
    return len(data) > 2 and data[0] in _MULTIHASH_CODES and data[1] == len(data) - 2


def encode_base58(data: bytes) -> str:
    """Return `data` in the Bitcoin base58 alphabet."""
    number, digits = int.from_bytes(data, "big"), ""
    while number:
        number, digit = divmod(number, 58)
        digits = _ALPHABET[digit] + digits
    return _ALPHABET[0] * (len(data) - len(data.lstrip(b"\x00"))) + digits
