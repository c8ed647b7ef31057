"""Tell the user on stderr why a transaction is slow, while a command waits for its outcome."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

import trio

from sequencer.api import methods
from sequencer.api.results.traces import BundleReceiptResponse
from sequencer.cli.common import add_node_names
from sequencer.cli.output import print_diagnostic
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.primitives import Digest
from sequencer.sdk.client import Client
from sequencer.sdk.trace import describe_wait

POLL_SECONDS = 2.0
"""The time before each request for a bundle's trace. Most bundles are decided before the first."""
UNUSUAL_WAIT_SECONDS = 8.0


@dataclass(slots=True)
class Progress:
    """Follows the transaction that a command has sent."""

    client: Client
    item_id: Digest | None = None
    """The id under which the node has the transaction. That of a secret plaintext must not be used."""

    def follow(self, item_id: Digest) -> None:
        """Report on this transaction from now on."""
        self.item_id = item_id

    async def print_waits(self) -> None:
        """Print a line whenever the ordered bundle awaits other rollups than before."""
        previous = None
        while True:
            await trio.sleep(POLL_SECONDS)
            trace = await self._fetch_trace()
            if trace is None or trace.ordered_at is None or not trace.awaited_rollups:
                continue
            line = f"Ordered at height {trace.ordered_at.height}. {describe_wait(trace)}."
            if line != previous:
                print_diagnostic(line)
            previous = line

    async def _fetch_trace(self) -> BundleReceiptResponse | None:
        """Return the trace of the transaction, or of its plaintext once that is public. A failure gives None."""
        if self.item_id is None:
            return None
        with suppress(SequencerError):
            trace = await self.client.request(methods.GET_BUNDLE_RECEIPT, methods.IdParams(self.item_id))
            if trace.plaintext_id is None:
                return trace
            return await self.client.request(methods.GET_BUNDLE_RECEIPT, methods.IdParams(trace.plaintext_id))
        return None

    async def print_problems(self) -> None:
        """Print the problems that the nodes report, once the wait is unusually long and there are any."""
        while True:
            await trio.sleep(UNUSUAL_WAIT_SECONDS)
            if problems := await self.client.describe_problems():
                print_diagnostic(add_node_names(f"Still waiting: {'; '.join(problems)}"))
                return


@asynccontextmanager
async def report_progress(client: Client) -> AsyncIterator[Progress]:
    """Explain a long wait within the block. The caller passes the id of its transaction to `Progress.follow`."""
    progress = Progress(client)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(progress.print_waits)
            nursery.start_soon(progress.print_problems)
            yield progress
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        error = group.exceptions[0]
        raise error from error.__cause__
