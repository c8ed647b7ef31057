"""Call the three methods of the execution protocol, and refuse answers that break its rules (A59)."""

import time
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec
import trio

from sequencer.api import execution
from sequencer.api.encoding import from_json
from sequencer.api.execution import ExecutionBlock, ExecutionFailure, ExecutionHead
from sequencer.node.extensions.execution_clients.adapter import QuotedClientError
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.sdk.connection.transport import Endpoint, Params, RpcCaller
from sequencer.sdk.errors import ResponseError, UnreachableError

TIMEOUT_SECONDS = 20
MAX_COMMIT_SECONDS = 3_600
MAX_RESPONSE_BYTES = 16 << 20
MAX_QUERY_RESPONSE_BYTES = 1 << 20
"""This is small, because the thread that parses the response also signs verdicts."""


class RemoteClient(RpcCaller):
    """The connection to one client.

    Its methods raise `UnreachableError` without a response, `DecodeError` for an invalid one, and `LocalError` if the
    client reports an error.
    """

    def __init__(self) -> None:
        self.url = ""
        self._endpoint: Endpoint | None = None
        self._query_endpoint: Endpoint | None = None
        self._commit_seconds = TIMEOUT_SECONDS
        """This doubles after each timeout, because a final block cannot be skipped however slow it is."""

    async def connect(self, url: str, read_secret: Callable[[], bytes]) -> None:
        """Send all further calls to this URL. `read_secret` returns the current JWT secret."""
        await self.aclose()

        def make_token() -> bytes:
            # A devnet skews `time.time` in the node, but cannot skew the clock of its client.
            return execution.sign_token(read_secret(), time.clock_gettime(time.CLOCK_REALTIME))

        self.url = url
        make_endpoint = partial(Endpoint, url, name="the client", make_token=make_token)
        self._endpoint = make_endpoint(MAX_RESPONSE_BYTES, timeout_seconds=2 * MAX_COMMIT_SECONDS)
        # Unlike the standard parser, msgspec refuses values such as NaN, which the node could not pass on.
        self._query_endpoint = make_endpoint(MAX_QUERY_RESPONSE_BYTES, parse=msgspec.json.decode)

    async def aclose(self) -> None:
        endpoints = self._endpoint, self._query_endpoint
        self._endpoint = None
        self._query_endpoint = None
        for endpoint in filter(None, endpoints):
            await endpoint.aclose()

    async def query(self, method: str, parameters: Params) -> Any:
        """Make a user's call on a separate connection. An error of the client raises `ResponseError` here."""
        if self._query_endpoint is None:
            raise UnreachableError("the client is not running", check="connect")
        return await self._query_endpoint.call(method, parameters)

    async def call(self, method: str, parameters: Params, path: str = "") -> Any:
        if self._endpoint is None:
            raise UnreachableError("the client is not running", check="connect")
        seconds = self._commit_seconds if method == execution.COMMIT else TIMEOUT_SECONDS
        try:
            with trio.fail_after(seconds):
                return await self._endpoint.call(method, parameters)
        except trio.TooSlowError:
            if method == execution.COMMIT:
                self._commit_seconds = min(2 * seconds, MAX_COMMIT_SECONDS)
            raise UnreachableError(f"{method} got no answer within {seconds} s", check="timeout") from None
        except ResponseError as error:
            raise QuotedClientError(f"{method} failed: {error.message}") from None
        except UnreachableError as error:
            if error.check != "http.401":
                raise
            remedy = "give it the secret in executor.jwt_secret_file, and compare the clocks"
            raise LocalError(f"the client refuses the JWT secret; {remedy}") from None

    async def get_head(self) -> ExecutionHead:
        """Return the client's last block."""
        return from_json(await self.call(execution.HEAD, []), ExecutionHead, execution.HEAD)

    async def try_block(self, block: ExecutionBlock) -> list[ExecutionFailure | None]:
        """Return the results of a block's bundles, which may end after a failure."""
        results = from_json(await self.call(execution.TRY, [block]), list[ExecutionFailure | None], execution.TRY)
        ends_with_failure = bool(results) and results[-1] is not None
        if len(results) > len(block.bundles) or (len(results) < len(block.bundles) and not ends_with_failure):
            problem = f"has {len(results)} results for {len(block.bundles)} bundles"
            raise DecodeError(execution.TRY, f"{problem}; the list may end early only with a failure")
        for index, (bundle, failure) in enumerate(zip(block.bundles, results, strict=False)):
            if failure is not None and bundle.plain:
                raise DecodeError(f"{execution.TRY}[{index}]", "must be null, because a plain bundle cannot fail")
            if failure is not None and all(leg.index != failure.leg for leg in bundle.legs):
                raise DecodeError(f"{execution.TRY}[{index}].leg", "must be the index of one of the bundle's legs")
        return results

    async def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        """Make a block final, and return it as the new head."""
        head = from_json(await self.call(execution.COMMIT, [block]), ExecutionHead, execution.COMMIT)
        check_head(head, block, execution.COMMIT)
        return head


def check_head(head: ExecutionHead, block: ExecutionBlock, method: str) -> None:
    """Raise `DecodeError` unless the result of `method` can describe this block."""
    if head.number != block.number:
        raise DecodeError(f"{method}.number", f"must be {block.number}, not {head.number}")
    if head.failed not in (None, *(bundle.id for bundle in block.bundles if not bundle.plain)):
        raise DecodeError(f"{method}.failed", "must be null, or the id of one of the block's bundles that is not plain")
