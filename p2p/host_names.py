"""Look up host names and connect to their addresses, for peers and for the SDK. This works with trio and asyncio.

A silent name server adds five seconds to every lookup (resolv.conf(5)), which is longer than a connection may take. A
caller therefore looks a name up before its timeout for connecting begins. It may still give up earlier, but the answer
is then kept for its next attempt.
"""

import copy
import ipaddress
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Final, NamedTuple, Protocol

import anyio

LOOKUP_SECONDS: Final = 30.0
"""The timeout of a lookup. It allows for several silent name servers or search domains."""
PATIENCE_SECONDS: Final = 0.25
"""How long a lookup may take before the name's previous answer is used instead."""
MAX_ANSWER_AGE_SECONDS: Final = 300.0
MAX_NAMES: Final = 1_024
POLL_SECONDS: Final = 0.02
NEXT_ADDRESS_SECONDS: Final = 0.25
"""The head start of an attempt to connect over that to the next address (RFC 8305)."""


class _Stream(Protocol):
    async def aclose(self) -> None: ...


class _Answer(NamedTuple):
    addresses: tuple[str, ...]
    error: OSError | None
    received_at: float


class _Name:
    """The lookups of one name, of which one runs at a time.

    A lookup cannot be interrupted, so the redials during an outage would otherwise occupy ever more threads.
    """

    def __init__(self, host: str, flags: int) -> None:
        self._host = host
        self._flags = flags
        self._running = threading.Lock()
        self._answer = _Answer((), None, 0.0)

    async def look_up(self) -> tuple[str, ...]:
        previous = self._answer
        is_usable = previous.addresses and time.monotonic() < previous.received_at + MAX_ANSWER_AGE_SECONDS
        with anyio.move_on_after(PATIENCE_SECONDS if is_usable else LOOKUP_SECONDS):
            while self._answer is previous:
                if self._running.locked():  # Its caller may have left, or may run in another event loop.
                    await anyio.sleep(POLL_SECONDS)
                else:  # The default limiter would let lookups hold the threads that a node needs for its disk.
                    await anyio.to_thread.run_sync(self._ask, abandon_on_cancel=True, limiter=anyio.CapacityLimiter(1))
        answer = self._answer
        if answer is previous and not is_usable:
            raise OSError("the lookup of the host name timed out; check the name servers")
        if answer.error is not None:
            raise copy.copy(answer.error)
        return answer.addresses

    def _ask(self) -> None:
        if not self._running.acquire(blocking=False):
            return
        try:
            results = socket.getaddrinfo(self._host.encode(), None, 0, socket.SOCK_STREAM, 0, self._flags)
            self._answer = _Answer(_order_addresses([result[4] for result in results]), None, time.monotonic())
        except OSError as error:
            self._answer = _Answer((), error, time.monotonic())
        finally:
            self._running.release()


_get_name = lru_cache(maxsize=MAX_NAMES)(_Name)


def _order_addresses(socket_addresses: Sequence[Sequence[object]]) -> tuple[str, ...]:
    """Return IP addresses as text. The other family gets the second place, in case the first one does not work."""
    addresses = [f"{ip}%{rest[2]}" if rest[2:] and rest[2] else str(ip) for ip, *rest in socket_addresses]
    others = [address for address in addresses if (":" in address) != (":" in addresses[0])]
    return tuple(dict.fromkeys([*addresses[:1], *others[:1], *addresses]))


async def look_up(host: str, flags: int = 0) -> tuple[str, ...]:
    """Return the IP addresses of a host, which may itself be one, or raise `OSError`. `flags` go to `getaddrinfo`.

    Each call asks the system's resolver, or joins a lookup that is under way. If that is slow and the name has a recent
    answer, the call returns that one.
    """
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return (host,)
    return await _get_name(host, flags).look_up()


async def connect_first[StreamT: _Stream](
    addresses: Sequence[str], connect: Callable[[str], Awaitable[StreamT]]
) -> StreamT:
    """Return the first stream that `connect` opens to any of the addresses, or raise the first error.

    The libraries do this only together with a lookup of their own.
    """
    if len(addresses) == 1:
        return await connect(addresses[0])
    streams: list[StreamT] = []
    errors: list[Exception] = []

    async def attempt(address: str, failed: anyio.Event) -> None:
        try:
            streams.append(await connect(address))
            tasks.cancel_scope.cancel()
        except Exception as error:  # noqa: BLE001  # It is raised below, outside the task group.
            errors.append(error)
            failed.set()

    try:
        async with anyio.create_task_group() as tasks:
            for address in addresses:
                failed = anyio.Event()
                tasks.start_soon(attempt, address, failed)
                with anyio.move_on_after(NEXT_ADDRESS_SECONDS):
                    await failed.wait()
        if not streams:
            raise errors[0]
        return streams.pop(0)
    finally:
        with anyio.CancelScope(shield=True):
            for stream in streams:
                await stream.aclose()
