"""Parse network addresses and derive libp2p peer ids.

Operators write addresses as HOST:PORT, and libp2p writes them as multiaddresses. This module avoids importing libp2p,
which is slow to load, so that the CLI can create and inspect node homes quickly.
"""

import enum
import ipaddress
import re
from dataclasses import dataclass
from typing import Final

from nacl.signing import SigningKey

from p2p.errors import ConfigurationError

MAX_PORT: Final = 65_535
_HOST_AND_PORT: Final = re.compile(
    r"(?:\[(?P<ipv6>[\w.%-]*:[\w:.%-]*)\]|(?P<host>[\w.-]+)):(?P<port>\d{1,9})", re.ASCII
)
_HOST_NAME: Final = re.compile(r"(?=.{1,254}$)((?!-)[\w-]{1,63}\.)*(?!-|(\d+|0x[\da-f]*)\.?$)[\w-]{1,63}\.?", re.ASCII)
"""Matches a DNS name. The last label is not a number, so that a mistyped IPv4 address is not taken for a name."""
NAME_PROTOCOLS: Final = ("dns", "dns4", "dns6")
_ALPHABET: Final = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_ED25519_KEY_PREFIX: Final = b"\x08\x01\x12\x20"
"""The start of libp2p's `PublicKey` protobuf message: key type Ed25519, followed by 32 bytes of data."""
_IDENTITY_MULTIHASH_PREFIX: Final = b"\x00\x24"
"""The header of a 36-byte identity multihash. libp2p embeds short keys in the peer id without hashing them."""
_MULTIHASH_CODES: Final = (0x00, 0x12)  # identity and sha2-256
_MAX_PEER_ID_LENGTH: Final = 64


class Scope(enum.IntEnum):
    """From where an address can be reached, from the narrowest scope to the widest."""

    LOCAL = 0
    PRIVATE = 1
    PUBLIC = 2


@dataclass(frozen=True, slots=True)
class HostPort:
    """A TCP address. `host` is a DNS name, an IPv4 address, or an IPv6 address without brackets."""

    host: str
    port: int

    def __post_init__(self) -> None:
        if self.ip is None and not _HOST_NAME.fullmatch(self.host):
            raise ConfigurationError(f"{self.host[:80]!r} is neither an IP address nor a host name")
        if not 0 <= self.port <= MAX_PORT:
            raise ConfigurationError(f"the port must be in 0..{MAX_PORT}, got {self.port}")

    @classmethod
    def parse(cls, text: str) -> HostPort:
        """Parse HOST:PORT or [IPV6]:PORT without resolving the host, or raise `ConfigurationError`."""
        match = _HOST_AND_PORT.fullmatch(text)
        if match is None:
            raise ConfigurationError(f"expected HOST:PORT or [IPV6]:PORT, got {text[:80]!r}")
        return cls(match["ipv6"] or match["host"].lower(), int(match["port"]))

    @classmethod
    def from_multiaddress(cls, address: str) -> HostPort:
        """Parse an address as `parse_address` does."""
        return cls(*parse_address(address))

    def __str__(self) -> str:
        if ":" in self.host:
            return f"[{self.host}]:{self.port}"
        return f"{self.host}:{self.port}"

    @property
    def ip(self) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
        """The IP address, or None if the host is a name."""
        try:
            return ipaddress.ip_address(self.host)
        except ValueError:
            return None

    @property
    def is_loopback(self) -> bool:
        return self.ip.is_loopback if self.ip else self.host == "localhost"

    @property
    def is_wildcard(self) -> bool:
        return self.ip is not None and self.ip.is_unspecified

    @property
    def scope(self) -> Scope:
        """The scope of the host. A name other than localhost counts as public until it is resolved."""
        ip = self._unmapped_ip
        if ip is None:
            return Scope.LOCAL if self.is_loopback else Scope.PUBLIC
        if ip.is_loopback or ip.is_link_local or ip.is_unspecified or ip.is_multicast:
            return Scope.LOCAL
        return Scope.PUBLIC if ip.is_global and not ip.is_reserved else Scope.PRIVATE

    @property
    def subnet(self) -> str:
        """The range that one party easily controls: an IPv4 /24, an IPv6 /48, or the last two labels of a name."""
        ip = self._unmapped_ip
        if ip is None:
            return ".".join(self.host.lower().rstrip(".").split(".")[-2:])
        return str(ipaddress.ip_network((ip.packed, 24 if ip.version == 4 else 48), strict=False))

    @property
    def _unmapped_ip(self) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
        ip = self.ip
        return (ip.ipv4_mapped or ip) if isinstance(ip, ipaddress.IPv6Address) else ip

    @property
    def multiaddress(self) -> str:
        protocol = f"ip{self.ip.version}" if self.ip else "dns"
        return f"/{protocol}/{self.host}/tcp/{self.port}"

    def check(self, port_count: int, *, is_dialed: bool) -> None:
        """Raise `ConfigurationError` unless this can be the first of `port_count` ports that are bound or dialed."""
        if is_dialed and (self.is_wildcard or (self.ip and self.ip.is_multicast)):
            raise ConfigurationError(f"{self.host} cannot be dialed; use a name or an address that reaches the host")
        lowest = int(is_dialed)
        highest = MAX_PORT + 1 - port_count
        if not lowest <= self.port <= highest:
            raise ConfigurationError(f"the port must be in {lowest}..{highest}, got {self.port}")


def parse_address(address: str) -> tuple[str, int]:
    """Return the host and port of /ip4/HOST/tcp/PORT. ip6, dns, dns4 and dns6 are also accepted.

    Raises:
        ConfigurationError: The address has any other form.
    """
    match = re.fullmatch(r"/(\w+)/([^/]+)/tcp/([0-9]{1,9})", address)
    if match is None:
        raise ConfigurationError(f"address {address!r}: expected /ip4/HOST/tcp/PORT")
    parsed = HostPort(match[2], int(match[3]))
    if match[1] not in ((f"ip{parsed.ip.version}",) if parsed.ip else NAME_PROTOCOLS):
        raise ConfigurationError(f"address {address!r}: {parsed.host} is not a {match[1]} host")
    return parsed.host, parsed.port


def format_peer_address(peer_id: str, address: HostPort) -> str:
    """Return a multiaddress with a peer id, such as /dns/a.example.org/tcp/21002/p2p/12D3Koo..."""
    return f"{address.multiaddress}/p2p/{peer_id}"


def parse_peer_address(text: str) -> tuple[str, HostPort]:
    """Invert `format_peer_address`. Raise `ConfigurationError` for another form or an address that cannot be dialed."""
    multiaddress, _, peer_id = text.rpartition("/p2p/")
    if not multiaddress or not is_peer_id(peer_id):
        raise ConfigurationError(f"expected /dns/HOST/tcp/PORT/p2p/PEER_ID, or ip4 or ip6 for dns, got {text[:160]!r}")
    address = HostPort.from_multiaddress(multiaddress)
    address.check(1, is_dialed=True)
    return peer_id, address


def compute_peer_id(seed: bytes) -> str:
    """Return the base58 peer id of the Ed25519 key of `seed` (32 bytes)."""
    return encode_peer_id(bytes(SigningKey(seed).verify_key))


def encode_peer_id(public_key: bytes) -> str:
    """Return the base58 peer id of an Ed25519 public key."""
    return encode_base58(_IDENTITY_MULTIHASH_PREFIX + _ED25519_KEY_PREFIX + public_key)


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
    number = int.from_bytes(data, "big")
    digits = ""
    while number:
        number, digit = divmod(number, 58)
        digits = _ALPHABET[digit] + digits
    return _ALPHABET[0] * (len(data) - len(data.lstrip(b"\x00"))) + digits
