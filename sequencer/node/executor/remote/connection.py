"""Call the three methods of the execution protocol, and refuse answers that break its rules (A59)."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import trio

from sequencer.api import execution
from sequencer.api.encoding import from_json
from sequencer.api.execution import ExecutionBlock, ExecutionFailure, ExecutionHead
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.transport import Endpoint, Params, RpcCaller

TIMEOUT_SECONDS = 20
MAX_COMMIT_SECONDS = 3_600
MAX_RESPONSE_BYTES = 16 << 20


class RemoteClient(RpcCaller):
    """The connection to one client.

    Its methods raise `UnreachableError` without a response, `DecodeError` for an invalid one, and `LocalError` if the
    client reports an error.
    """

    def __init__(self) -> None:
        self._endpoint: Endpoint | None = None
        self._commit_seconds = TIMEOUT_SECONDS
        """This doubles after each timeout, because a final block cannot be skipped however slow it is."""

    async def connect(self, url: str, read_secret: Callable[[], bytes]) -> None:
        """Send all further calls to this URL. `read_secret` returns the current JWT secret."""
        await self.aclose()
        self._endpoint = Endpoint(
            url,
            MAX_RESPONSE_BYTES,
            name="the client",
            timeout_seconds=2 * MAX_COMMIT_SECONDS,
            # A devnet skews `time.time` in the node, but cannot skew the clock of its client.
            make_token=lambda: execution.sign_token(read_secret(), time.clock_gettime(time.CLOCK_REALTIME)),
        )

    async def aclose(self) -> None:
        endpoint = self._endpoint
        self._endpoint = None
        if endpoint is not None:
            await endpoint.aclose()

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
            raise LocalError(f"{method} failed: {error.message}") from None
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
