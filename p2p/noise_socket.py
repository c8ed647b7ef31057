"""Send and receive Noise transport messages on a TCP socket, after libp2p has completed the handshake.

A Noise message is a 2-byte big-endian length and a ciphertext. `Muxer` is the only user. Sending and receiving are
plain function calls, because every `await` would make a vote wait for all other runnable tasks.
"""

import socket
from collections.abc import Callable
from typing import Final, Protocol

import trio

from p2p.errors import ConnectionLost, ProtocolViolation
from p2p.sockets import limit_unsent_bytes

MAX_PLAINTEXT_BYTES: Final = 65_535 - 16
"""The largest Noise message without its authentication tag."""
MAX_UNSENT_BYTES: Final = 2 << 20
"""The most bytes that a peer may leave unread.

Stream data waits while the socket is blocked, so only a peer that provokes replies and never reads reaches this.
"""
READ_BYTES: Final = 64 << 10
_LENGTH_BYTES: Final = 2


class Cipher(Protocol):
    """The keys and nonces of one connection. Each call advances the nonce of its direction."""

    def encrypt(self, plaintext: bytes) -> bytes: ...

    def decrypt(self, ciphertext: bytes) -> bytes:
        """Return the plaintext of a message, or raise `ProtocolViolation` if the message is not authentic."""


class MessageSocket(Protocol):
    """What a `Muxer` needs from its socket. `NoiseSocket` documents the methods."""

    @property
    def is_blocked(self) -> bool: ...

    @property
    def buffered_bytes(self) -> int: ...

    def send(self, plaintext: bytes) -> None: ...

    async def run_writer(self, on_unblocked: Callable[[], None]) -> None: ...

    async def wait_readable(self) -> None: ...

    def receive(self, on_plaintext: Callable[[bytes], None]) -> int: ...

    def close(self) -> None: ...


class NoiseSocket:
    """An encrypted, non-blocking socket. Its methods raise `ConnectionLost` once it has failed or is closed."""

    def __init__(self, raw: socket.socket, cipher: Cipher, received: bytes = b"") -> None:
        """Wrap the TCP socket `raw` and own it. `received` is ciphertext that the handshake has read ahead."""
        raw.setblocking(False)
        limit_unsent_bytes(raw, 0)  # The 16 KiB of trio would spread a batch over many scheduler rounds.
        self._socket = raw
        self._cipher = cipher
        self._received = bytearray(received)
        self._unsent = bytearray()
        self._writer = trio.lowlevel.ParkingLot()

    @property
    def is_blocked(self) -> bool:
        """Whether the kernel has yet to accept the rest of an earlier write."""
        return bool(self._unsent)

    @property
    def buffered_bytes(self) -> int:
        return len(self._unsent) + len(self._received)

    def send(self, plaintext: bytes) -> None:
        """Encrypt `plaintext` and write it to the socket without waiting. `run_writer` sends what does not fit."""
        was_blocked = self.is_blocked
        for start in range(0, len(plaintext), MAX_PLAINTEXT_BYTES):
            ciphertext = self._cipher.encrypt(plaintext[start : start + MAX_PLAINTEXT_BYTES])
            self._unsent += len(ciphertext).to_bytes(_LENGTH_BYTES, "big")
            self._unsent += ciphertext
        if len(self._unsent) > MAX_UNSENT_BYTES:
            raise ProtocolViolation(f"socket: the peer has left more than {MAX_UNSENT_BYTES} bytes unread")
        if not was_blocked:
            self._write()
            if self._unsent:
                self._writer.unpark()

    async def run_writer(self, on_unblocked: Callable[[], None]) -> None:
        """Keep writing the data that `send` could not, and call `on_unblocked` whenever none is left."""
        while True:
            while not self._unsent:
                await self._writer.park()
            await trio.lowlevel.wait_writable(self._socket.fileno())
            self._write()
            if not self._unsent:
                on_unblocked()

    def _write(self) -> None:
        try:
            sent_bytes = self._socket.send(self._unsent)
            del self._unsent[:sent_bytes]
        except BlockingIOError:
            pass
        except OSError as error:
            raise ConnectionLost(f"write: {error}") from error

    async def wait_readable(self) -> None:
        if self._socket.fileno() < 0:
            raise ConnectionLost("read: the socket is closed")
        await trio.lowlevel.wait_readable(self._socket.fileno())

    def receive(self, on_plaintext: Callable[[bytes], None]) -> int:
        """Read up to `READ_BYTES`, pass on each message that is now complete, and return the number of bytes read."""
        try:
            data = self._socket.recv(READ_BYTES)
            if not data:
                raise ConnectionLost("read: the peer has closed the connection")
        except BlockingIOError:
            data = b""
        except OSError as error:
            raise ConnectionLost(f"read: {error}") from error
        buffer = self._received
        buffer += data
        while len(buffer) >= (end := _LENGTH_BYTES + int.from_bytes(buffer[:_LENGTH_BYTES], "big")):
            plaintext = self._cipher.decrypt(bytes(memoryview(buffer)[_LENGTH_BYTES:end]))
            del buffer[:end]
            on_plaintext(plaintext)
        return len(data)

    def close(self) -> None:
        """Close the socket and discard buffered data. The caller must first cancel the tasks that wait on it."""
        self._unsent.clear()
        self._received.clear()
        trio.lowlevel.notify_closing(self._socket.fileno())
        self._socket.close()
