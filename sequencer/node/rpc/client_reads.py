"""The rule for users' reads from an execution client, whether that is geth or another program (A37).

A read counts only if the client had every block that this node's log had sealed when the read began. The log survives a
crash, so no read shows an older state than an earlier one, however many blocks the client loses.

A client that its operator runs can restart before the node notices. Each read therefore also asks for the client's
head, and fails if that is below the last block that the client has committed.
"""

from collections.abc import Awaitable, Callable

import trio

from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.min_height import BEHIND_REASON
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.node.extensions.execution_clients.execution_client import ExecutionClient
from sequencer.protocol.chain.genesis import Rollup
from sequencer.vm.extensions.execution_clients.blocks import read_cursor

MAX_LAG_SECONDS = 0.2
"""The estimated work that may accumulate while commits wait for a query. The next verdict waits for that work."""


class ClientReads:
    """Compares a rollup's execution client with the node's log. The two functions work as in `RpcBackend`."""

    def __init__(
        self,
        rollup: Rollup,
        client: ExecutionClient,
        get_executed_state: Callable[[], ExecutedState],
        wait_for_update: Callable[[int], Awaitable[int]],
    ) -> None:
        self.rollup = rollup
        self.client = client
        self._get_executed_state = get_executed_state
        self._wait_for_update = wait_for_update

    @property
    def sealed_number(self) -> int:
        """The number of the last block that the client must have. It is 0 if the rollup is frozen or has not begun."""
        state = self._get_executed_state()
        if self.rollup.id not in state.latest.local_rollups or state.is_frozen(self.rollup.id):
            return 0
        return read_cursor(state.latest.get_state(self.rollup.id)).sealed

    async def wait_until_current(self, deadline: float) -> int:
        """Return the number of the client's head once it has all blocks that are sealed now, or raise `RpcError`."""
        with trio.move_on_at(deadline):
            return await self.client.wait_for_block(self.sealed_number)
        raise self.make_behind_error()

    async def wait_until_needed(self) -> None:
        """Wait until the client has work that must not wait for a read: an undecided bundle, or too many blocks."""
        update_count = 0
        while True:
            state = self._get_executed_state()
            has_undecided = state.latest.get_resolved_height(self.rollup.id) < state.height
            lag_blocks = self.sealed_number - (self.client.head_number or 0)
            if has_undecided or lag_blocks * self.client.commit_seconds > MAX_LAG_SECONDS:
                return
            update_count = await self._wait_for_update(update_count)

    def make_behind_error(self, problem: str = "is starting, replaying or busy") -> RpcError:
        """Return the error after which the SDK and a relay ask another node."""
        message = f"the client of {self.rollup.name} {problem}; retry later or use another node"
        return RpcError(ErrorCode.UNAVAILABLE, message, {"reason": BEHIND_REASON})
