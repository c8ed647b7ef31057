"""The configurable limits on untrusted peers, which are neither validators nor listed in `allowed_peer_ids`."""

from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta


@dataclass(frozen=True, slots=True)
class PeerLimits:
    """Limits on untrusted peers. An address is an IPv4 address or an IPv6 /64 prefix."""

    max_peers: Annotated[int, Meta(ge=0, le=1024)] = 64
    """The number of untrusted peers that may be connected. Beyond it, a new peer replaces another one."""
    max_peers_per_address: Annotated[int, Meta(ge=1)] = 16
    """The number of untrusted peers that may be connected from one address."""
    idle_seconds: Annotated[float, Meta(gt=0)] = 60.0
    """A peer that has sent no request or useful gossip for this long is the first to be replaced."""
    max_buffer_bytes: Annotated[int, Meta(ge=8 << 20)] = 32 << 20
    """The buffers of all untrusted peers together. Beyond it, the address with the most loses its largest peer."""
    cpu_share: Annotated[float, Meta(gt=0, le=1)] = 0.05
    """The fraction of a core for all untrusted peers, once each for connections, gossiped items and other gossip."""
    cpu_share_per_address: Annotated[float, Meta(gt=0, le=1)] = 0.04
    """The limit of `cpu_share` for one address."""
    cpu_share_per_peer: Annotated[float, Meta(gt=0, le=1)] = 0.03
    """The limit of `cpu_share` for one peer. Gossip with new, valid content is charged a fifth of its CPU time."""
    handshakes_per_second: Annotated[float, Meta(ge=1)] = 16.0
    """The rate of inbound handshakes on each port. One address may use half of it."""
