"""Read and write a client's socket directly.

trio's stream yields and builds several context managers for each read and write, which would cost as much as a cheap
call. This class raises the same errors as that stream.
"""

import socket
from contextlib import suppress

import trio


class ClientSocket:
    """A connected socket, for one reading and one writing task at a time."""

    def __init__(self, stream: trio.SocketStream) -> None:
        """Take over the descriptor of `stream`."""
        self._socket = socket.socket(fileno=stream.socket.detach())
        self._socket.setblocking(False)

    async def read(self, max_bytes: int) -> bytes:
        """Return the next data, or an empty string at its end. This always lets other tasks run."""
        while (descriptor := self._socket.fileno()) >= 0:
            await trio.lowlevel.wait_readable(descriptor)
            try:
                return self._socket.recv(max_bytes)
            except BlockingIOError:
                continue
            except OSError as error:
                raise trio.BrokenResourceError(f"read: {error}") from error
        raise trio.ClosedResourceError

    def write_some(self, data: bytes) -> bytes:
        """Write as much as the kernel takes at once, and return the rest."""
        try:
            return data[self._socket.send(data) :]
        except BlockingIOError:
            return data
        except OSError as error:
            raise trio.BrokenResourceError(f"write: {error}") from error

    async def write_all(self, data: bytes) -> None:
        """Return once the kernel has taken all the data. This always lets other tasks run."""
        await trio.lowlevel.checkpoint()
        while data := self.write_some(data):
            await trio.lowlevel.wait_writable(self._socket.fileno())

    def write_eof(self) -> None:
        with suppress(OSError):  # The client has disconnected, which the next read reports.
            self._socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Free the descriptor, and wake the tasks that wait for it with `ClosedResourceError`."""
        if (descriptor := self._socket.fileno()) >= 0:
            trio.lowlevel.notify_closing(descriptor)
            self._socket.close()
