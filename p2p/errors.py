"""The exceptions of the p2p package, which distinguish local mistakes from a peer's violations."""

KEY_IN_USE = "the peer is connected to another node with this node's key; stop one of them, or give it a new home"
"""The reason of a failed dial that shows two processes with one identity."""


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
