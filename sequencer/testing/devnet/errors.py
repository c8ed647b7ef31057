"""The error raised when a local network cannot be created or started."""

from sequencer.protocol.errors import LocalError


class DevnetError(LocalError):
    """A devnet failure. `reason` is a stable code such as `usage`, `port_busy` or `node_failed`."""

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason
