"""The exceptions of the p2p package, which distinguish local mistakes from a peer's violations."""

from enum import Enum, auto
from typing import NamedTuple


class DialCause(Enum):
    """The ways in which a dial can fail."""

    UNREACHABLE = auto()
    """No handshake was completed."""
    NOT_LISTENING = auto()
    """The peer's machine has refused the TCP connection, or something on the way has."""
    STOPPED = auto()
    """The peer runs on this machine, has closed a working connection, and no longer listens. It has stopped."""
    CLOSED = auto()
    """The connection ended after the handshake, but before its stream was open."""
    REFUSED = auto()
    """The peer is reachable, but does not serve this node."""
    KEY_IN_USE = auto()
    """The peer is connected to another process with this node's identity."""


class DialFailure(NamedTuple):
    """The cause of a failed dial, and its description for operators."""

    cause: DialCause
    description: str


class NetworkError(Exception):
    """The base class of this package's exceptions."""


class ConfigurationError(NetworkError, ValueError):
    """The caller passed an invalid configuration or an oversized payload."""


class ListenError(NetworkError):
    """A listen address is in use or does not exist."""

    def __init__(self, address: str, reason: str, *, is_busy: bool = False) -> None:
        super().__init__(f"cannot listen on {address}: {reason}")
        self.address = address
        self.reason = reason
        self.is_busy = is_busy


class ProtocolViolation(NetworkError):
    """A peer sent an invalid frame or exceeded a limit, which closes its connection."""


class ConnectionLost(NetworkError):
    """The connection or stream has ended, or the peer does not support the protocol."""
