"""Reads from an execution client that lags behind the committed blocks."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
import trio
from trio.testing import MockClock

from sequencer.node.executor import client_reader
from sequencer.node.rpc.backend import UnavailableError


async def test_A39_read_waits_for_the_last_committed_block_and_fails_if_the_client_stays_behind(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    replica = Mock()
    replica.get_alarm.return_value, replica.engine.is_frozen.return_value = None, False
    replica.client.final_number, replica.client.sealed_number = 1, 2
    reader = client_reader.ClientReader(Mock(), replica, Mock())
    with pytest.raises(UnavailableError):
        await reader.get_final_number()

    async def catch_up() -> None:
        await trio.sleep(1)
        replica.client.final_number = 2

    nursery.start_soon(catch_up)
    assert await reader.get_final_number() == 2
