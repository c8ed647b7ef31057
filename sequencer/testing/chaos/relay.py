"""Put a TCP relay between a client and the nodes, so that an audit can break the client's connections.

The devnet's network faults never affect the RPC servers, and a crash rarely falls in the middle of a message.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeAlias
from urllib.parse import urlsplit

import trio

Forward: TypeAlias = Callable[[trio.SocketStream, trio.SocketStream], Awaitable[None]]
"""Moves the bytes of one connection, given the client's end and the node's end. Both are closed when it returns."""
_BROKEN = (OSError, trio.BrokenResourceError)


async def start_relays(
    nursery: trio.Nursery, urls: Sequence[str], forward: Forward, earlier: Sequence[str] = ()
) -> list[str]:
    """Start a relay for each URL, and return the relays' URLs. They refuse connections once the nursery has ended.

    Pass the result as `earlier` to start the relays again at the same URLs. That raises `OSError` if a port is taken.
    """
    relayed = []
    for index, url in enumerate(urls):
        port = urlsplit(earlier[index]).port or 0 if earlier else 0
        listeners = await trio.open_tcp_listeners(port, host="127.0.0.1")
        await nursery.start(trio.serve_listeners, partial(_serve, url, forward), listeners)
        relayed.append(f"http://127.0.0.1:{listeners[0].socket.getsockname()[1]}")
    return relayed


async def _serve(url: str, forward: Forward, client: trio.SocketStream) -> None:
    address = urlsplit(url)
    with suppress(*_BROKEN):
        async with await trio.open_tcp_stream(address.hostname or "", address.port or 0) as node:
            await forward(client, node)


async def pipe(
    client: trio.SocketStream,
    node: trio.SocketStream,
    on_request: Callable[[bytes], None],
    count_allowed: Callable[[bytes], int],
) -> None:
    """Copy in both directions until one end closes, or until `count_allowed` admits only a part of the node's data."""

    def admit_request(data: bytes) -> int:
        on_request(data)
        return len(data)

    async def copy(source: trio.SocketStream, target: trio.SocketStream, admit: Callable[[bytes], int]) -> None:
        with suppress(*_BROKEN):
            while data := bytes(await source.receive_some()):
                count = admit(data)
                await target.send_all(data[:count])
                if count < len(data):
                    break
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(copy, client, node, admit_request)
        nursery.start_soon(copy, node, client, count_allowed)
