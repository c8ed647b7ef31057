"""The loop that performs an executor's calls to its client (A37)."""

from unittest.mock import AsyncMock, Mock

import trio
from trio.testing import MockClock

from sequencer.node.extensions.execution_clients.execution_client import PROBE_SECONDS, ExecutionClient
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.host.execution_api import OpenClient


async def test_A37_client_is_not_probed_before_its_rollup_starts(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    log = Mock()
    responses = list[ExecutionClientResponded]()
    fail = AsyncMock(side_effect=OSError)
    client = ExecutionClient(Mock(open=fail, read_head=fail), Mock(), {}, log)
    nursery.start_soon(client.run, responses.append)
    await trio.sleep(10 * PROBE_SECONDS)
    assert (len(responses), log.warning.call_count) == (0, 0)
    client.submit(OpenClient())
    await trio.sleep(1.5 * PROBE_SECONDS)
    assert [each.call for each in responses] == [OpenClient(), None]
