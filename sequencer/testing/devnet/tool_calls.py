"""Tell the calls of the test tools from those of the application under test.

A node exempts the tools' calls from `rpc_loss`, and their outcomes do not count as the application's.
"""

from base64 import b64encode
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

from sequencer.testing.rpc import TOOL_NAME

if TYPE_CHECKING:
    from sequencer.protocol.chain.genesis import Genesis
    from sequencer.sdk.client import Client

TOOL_HEADERS = frozenset(
    {(b"user-agent", TOOL_NAME.encode()), (b"authorization", b"Basic " + b64encode(f"{TOOL_NAME}:".encode()))}
)
"""A request is a tool's if it has the header of `sequencer.testing.rpc`, or the one that `mark_url` causes."""
IS_TOOL = ContextVar("is_tool", default=False)
"""Whether the current task is within `open_tool_client`."""


def mark_url(url: str) -> str:
    """Return a node's URL with the tools' user name, which HTTP clients send as a header and nodes otherwise ignore."""
    return url.replace("://", f"://{TOOL_NAME}@", 1)


@asynccontextmanager
async def open_tool_client(urls: Iterable[str], genesis: Genesis | None = None) -> AsyncIterator[Client]:
    """Yield an SDK client whose calls are those of a tool."""
    from sequencer.sdk.client import Client

    with IS_TOOL.set(True):
        async with Client(list(map(mark_url, urls)), genesis) as client:
            yield client
