"""Pass users' queries to the client of the rollup that this node executes (A59).

A query is sent while the client is idle, and its answer counts only if the client has stayed idle. Otherwise it may
have seen the writes of a trial or half of a block, so it is sent again. Commits wait for a query while no bundle of the
rollup is undecided, because only bundles have deadlines. Trials never wait.
"""

from typing import Any

import trio

from sequencer.api import execution
from sequencer.api.encoding import from_json
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.results.state import ClientQueryResponse
from sequencer.node.extensions.execution_clients.adapter import clean_message
from sequencer.node.extensions.execution_clients.execution_client import IdlePeriod
from sequencer.node.extensions.execution_clients.remote.connection import MAX_QUERY_RESPONSE_BYTES, RemoteClient
from sequencer.node.http.cpu_budget import hold_external_slot
from sequencer.node.rpc.client_reads import ClientReads
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.sdk.errors import ResponseError, UnreachableError

QUERY_SECONDS = 1.5
"""How long the client may take. At the default CPU share, a caller repays this time within the request's deadline."""
IDLE_WAIT_SECONDS = 2.0
"""How long a query may wait for its last attempt to start."""
_INTERRUPTED = "has had to run bundles or blocks during each attempt, so only a faster query can finish at this load"


class ClientQueries:
    """Sends one query at a time to a client, and charges each caller for the time that the client takes."""

    def __init__(self, reads: ClientReads, connection: RemoteClient) -> None:
        self.rollup = reads.rollup.name
        self._reads = reads
        self._client = reads.client
        self._connection = connection
        self._slots = trio.Semaphore(1)

    async def query(self, method: str | None, params: list[Any], min_block: int) -> ClientQueryResponse:
        """Answer from the state after block `min_block` or a later one, or raise `RpcError`."""
        deadline = trio.current_time() + IDLE_WAIT_SECONDS
        error = self._reads.make_behind_error()
        while True:
            with trio.move_on_at(deadline) as scope:
                period = await self._client.wait_until_idle(max(min_block, self._reads.sealed_number))
            if scope.cancelled_caught:
                raise error
            async with hold_external_slot(self._slots, call_count=2):
                # The blocks that have waited for the previous query go before this one.
                if self._client.idle_period is not period or period.number < self._reads.sealed_number:
                    continue
                with self._client.delay_commits(until=self._reads.wait_until_needed):
                    answer = await self._ask(method, params, period)
                if self._client.idle_period is not period:
                    error = self._reads.make_behind_error(_INTERRUPTED)
                    continue
            if isinstance(answer, RpcError):
                raise answer
            return answer

    async def _ask(self, method: str | None, params: list[Any], period: IdlePeriod) -> ClientQueryResponse | RpcError:
        """Return the client's result or error, both of which depend on its state. Raise `RpcError` without either."""
        # The client keeps working when a caller disconnects, so that caller must keep the slot and pay for it.
        with trio.CancelScope(deadline=trio.current_time() + QUERY_SECONDS, shield=True):
            try:
                result = None if method is None else await self._call(method, params)
                if self._client.idle_period is not period:  # The caller would pay while the head waits for a block.
                    return self._reads.make_behind_error()
                # A client that its operator runs can restart and lose blocks before the executor notices.
                head = from_json(await self._connection.query(execution.HEAD, []), execution.ExecutionHead)
            except UnreachableError, ResponseError, DecodeError, LocalError:
                raise self._reads.make_behind_error() from None
            if head.number != period.number or period.client_hash not in (None, head.hash):
                return self._reads.make_behind_error()
            return result if isinstance(result, RpcError) else ClientQueryResponse(head, result)
        problem = f"the client of {self.rollup} has not answered within {QUERY_SECONDS} s"
        raise RpcError(ErrorCode.UNAVAILABLE, f"{problem}; ask for less, or use another executor")

    async def _call(self, method: str, params: list[Any]) -> object:
        """Return the result of a query, or the `RpcError` that describes its failure.

        Raise `UnreachableError` if no connection to the client can be made.
        """
        try:
            return await self._connection.query(method, params)
        except ResponseError as error:
            message = f"{method}: {clean_message(error.message)}"
            if error.code == ErrorCode.METHOD_NOT_FOUND:
                return RpcError(ErrorCode.INVALID_PARAMS, message, {"path": "$.method"})
            if error.code == ErrorCode.UNAVAILABLE:
                return RpcError(ErrorCode.UNAVAILABLE, message)
            return RpcError(ErrorCode.SERVER_ERROR, message)
        except UnreachableError as error:
            if error.check == "connect":
                raise
            if error.check == "response.size":
                problem = f"the answer exceeds {MAX_QUERY_RESPONSE_BYTES} bytes"
                return RpcError(ErrorCode.SERVER_ERROR, f"{method}: {problem}; ask for less")
            return RpcError(ErrorCode.UNAVAILABLE, f"{method}: the client has sent no valid response; retry later")
