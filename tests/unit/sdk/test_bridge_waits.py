"""A bridge operation that has moved ether outlasts a restart of its node."""

from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any, TypeAlias
from unittest.mock import AsyncMock

import pytest
from trio.testing import MockClock

from sequencer.sdk import UnreachableError
from sequencer.sdk.bridge import Bridge

Wait: TypeAlias = Callable[[Bridge], Awaitable[object]]

ROLLUP: Any = SimpleNamespace(name="alpha", final_height=5)
DEPOSIT: Any = SimpleNamespace(position=0)
RESPONSE = SimpleNamespace(value=1, height=6, rollups=[ROLLUP])
DISCONNECTED = UnreachableError("Server disconnected")
WAITS: dict[str, Wait] = {
    "get_state_proof": lambda bridge: bridge._wait_until_executed(DEPOSIT, 60),
    "get_status": lambda bridge: bridge._wait_for_release(ROLLUP, 5),
    "get_claims": lambda bridge: bridge._fetch_claims(1, bytes(20)),
}
"""The steps that read from a node, by the method of the client that each one calls."""


def make_bridge(method: str, read: AsyncMock, *, is_frozen: bool = False) -> Bridge:
    client: Any = SimpleNamespace(endpoints=[None], **{method: read})
    contract: Any = SimpleNamespace(read=AsyncMock(return_value=is_frozen))
    return Bridge(client, contract)


@pytest.mark.parametrize("method", WAITS)
async def test_wait_continues_when_the_node_returns(method: str, autojump_clock: MockClock) -> None:
    read = AsyncMock(side_effect=[DISCONNECTED, DISCONNECTED, RESPONSE])
    await WAITS[method](make_bridge(method, read))
    assert read.call_count == 3


@pytest.mark.parametrize("method", WAITS)
@pytest.mark.parametrize("is_frozen", [False, True])
async def test_wait_fails_if_the_node_stays_down_and_does_so_at_once_after_a_freeze(
    method: str, is_frozen: bool, autojump_clock: MockClock
) -> None:
    read = AsyncMock(side_effect=DISCONNECTED)
    with pytest.raises(UnreachableError):
        await WAITS[method](make_bridge(method, read, is_frozen=is_frozen))
    assert (read.call_count == 1) == is_frozen
