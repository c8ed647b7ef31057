"""Tests of what a devnet reports about its nodes while it injects a fault."""

from unittest.mock import AsyncMock, Mock

import trio
from trio.testing import wait_all_tasks_blocked

from sequencer.testing.devnet.faults.controller import FaultController


async def test_node_that_is_slow_to_die_does_not_look_restarted():
    """The checker takes a running node with a new interruption for one that has restarted between two polls."""
    exited = trio.Event()
    child = Mock(state="running", wait=exited.wait)
    child.name = "val0"
    home = Mock()
    home.config.name = "val0"
    controller = FaultController([home], [child], AsyncMock(), AsyncMock(), Mock())

    def read_node():
        (node,) = controller.describe()["nodes"]
        return node["state"], node["interruptions"]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(controller.kill, "val0")
        await wait_all_tasks_blocked()
        child.kill.assert_called_once()
        while_dying = read_node()
        child.state = "dead"
        exited.set()
    assert while_dying == ("running", 0)
    assert read_node() == ("dead", 1)
