"""Call geth for a user, and charge that user's CPU budget for the time that geth takes."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, TypeAlias
from weakref import WeakValueDictionary

import trio

from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.extensions.execution_clients.geth.connection import Geth
from sequencer.node.http.cpu_budget import get_client, hold_external_slot
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.client_reads import ClientReads
from sequencer.node.rpc.eth.sources.batching import Batcher
from sequencer.node.rpc.eth.sources.forwarded import convert_error
from sequencer.node.rpc.min_height import CATCH_UP_SECONDS
from sequencer.sdk.errors import ResponseError, UnreachableError

_Call: TypeAlias = tuple[str, list[Any]]
"""A method and its parameters."""

MAX_CONCURRENT_READS = 4
"""The number of users' requests that geth serves at once, which leaves it free for verdicts and blocks."""
START_SECONDS = 30.0
"""For this long after the node has started, a call waits for a geth that is not listening yet."""
WAIT_SECONDS = 8.0
"""How long a call waits for a block to be sealed and imported."""
_LOOKUPS = frozenset(
    {"eth_blockNumber", "eth_getBalance", "eth_getCode", "eth_getStorageAt", "eth_getTransactionCount"}
)
"""These calls read one value. A slow answer shows that the machine is busy, which is not the caller's fault."""
_INDEXING = "transaction indexing is in progress"
_MISSING_STATE = ("historical state", "missing trie node")
_ARCHIVE_REMEDY = (
    "name a recent block or, except for a proof, ask an archive node, "
    "which has storage.archive and runs geth with the output of `sequencer rollup genesis --flags`"
)


@contextmanager
def convert_errors() -> Iterator[None]:
    """Turn geth's failures into `RpcError` or `UnavailableError`."""
    try:
        yield
    except UnreachableError:
        problem = "the execution client does not respond, or its response is too large"
        raise UnavailableError(f"{problem}; retry later or ask for less") from None
    except ResponseError as error:
        if error.code != ErrorCode.EXECUTION_REVERTED and any(phrase in error.message for phrase in _MISSING_STATE):
            raise RpcError(ErrorCode.SERVER_ERROR, f"{error.message}; {_ARCHIVE_REMEDY}") from None
        raise convert_error(error) from None


class GethPort:
    """geth's JSON-RPC port. The methods raise `RpcError` or `UnavailableError`."""

    def __init__(self, geth: Geth, reads: ClientReads) -> None:
        self._started_by = trio.current_time() + START_SECONDS
        self._reads = reads
        self._geth = geth
        self._slots = trio.Semaphore(MAX_CONCURRENT_READS)
        self._batchers: WeakValueDictionary[str, Batcher[_Call, Any]] = WeakValueDictionary()

    def choose_deadline(self) -> float:
        """Return the time until which a call that begins now may wait for geth's blocks."""
        return max(trio.current_time() + WAIT_SECONDS, self._started_by)

    async def call(self, method: str, params: list[Any]) -> Any:
        """Call a method once geth has all sealed blocks, and return its result."""
        (result,) = await self._send_batch([(method, params)])
        return result

    async def read_head_number(self) -> int | None:
        """Return the number of geth's head even if it lacks blocks, or None if geth does not respond."""
        with trio.move_on_after(CATCH_UP_SECONDS), suppress(UnreachableError, ResponseError):
            async with self._slots:
                return int(await self._geth.call("eth_blockNumber", []), 16)
        return None

    async def call_batched(self, method: str, params: list[Any]) -> Any:
        """Like `call`, but share the request with the same user's concurrent calls."""
        batcher = self._batchers.setdefault(get_client(), Batcher(self._send_batch))
        return await batcher.call((method, params))

    async def _send_batch(self, calls: Sequence[_Call]) -> list[Any]:
        # A replay can take long, so the caller should soon try another node. A new chain has nothing to replay.
        seconds = CATCH_UP_SECONDS if self._reads.client.has_failed else WAIT_SECONDS
        deadline = trio.current_time() + seconds if self._reads.sealed_number else self.choose_deadline()
        committed_number = await self._reads.wait_until_current(deadline)
        is_lookup = all(method in _LOOKUPS for method, _ in calls)
        with convert_errors():
            async with self._slots if is_lookup else hold_external_slot(self._slots, call_count=len(calls)):
                head_number, outcomes = await self._geth.read(calls)
            if head_number < committed_number:
                raise self._reads.make_behind_error()
            return list(map(_unwrap, outcomes))


def _unwrap(outcome: object) -> object:
    """Return the result of a call, or raise its error."""
    if isinstance(outcome, ResponseError) and outcome.message == _INDEXING:
        return None  # geth says this of an unknown hash until it has indexed a block.
    if isinstance(outcome, Exception):
        raise outcome
    return outcome
