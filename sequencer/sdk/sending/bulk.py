"""Submit a list of transactions in one request, and call none of them rejected that may have run."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Protocol

import anyio
from msgspec.structs import replace

from sequencer.api import methods
from sequencer.api.encoding import from_json
from sequencer.api.min_height import add_min_height
from sequencer.api.results.submissions import SubmissionResponse
from sequencer.api.transactions import RawTransaction
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.outcome import Reason
from sequencer.protocol.primitives import Height
from sequencer.sdk.connection.attempts import depends_on_state
from sequencer.sdk.connection.transport import Params
from sequencer.sdk.sending.parcels import FailoverClient
from sequencer.sdk.sending.submission import NODE_FAULTS


class BulkClient(FailoverClient, Protocol):
    """The part of `Client` that `send_in_bulk` uses."""

    async def call(self, method: str, parameters: Params, path: str = "") -> Any: ...


async def send_in_bulk(client: BulkClient, items: Sequence[bytes]) -> tuple[SubmissionResponse, ...]:
    """Return the result of each item as `Client.send_many` describes it.

    As in a `Submission`, a rejection that depends on state counts only if a node that is current repeats it.
    """
    started_at = anyio.current_time()
    results = list(await _send(client, items, min_height=0))
    doubted = [index for index, result in enumerate(results) if _is_doubtful(result)]
    for index in doubted:
        results[index] = replace(results[index], status="unknown")
    if doubted:
        with suppress(*NODE_FAULTS):
            height = await client.shared_requests.find_current_height(client.router, started_at)
            repeated = await _send(client, [items[index] for index in doubted], height)
            for index, result in zip(doubted, repeated, strict=True):
                results[index] = result
    return tuple(results)


def _is_doubtful(result: SubmissionResponse) -> bool:
    return result.status == "rejected" and depends_on_state(result.reason)


async def _send(client: BulkClient, items: Sequence[bytes], min_height: Height) -> list[SubmissionResponse]:
    parameters = methods.SendManyParams(list(map(RawTransaction, items)))
    response = await client.call(methods.SEND_TRANSACTIONS.name, parameters, add_min_height("", min_height))
    results = from_json(response, methods.SEND_TRANSACTIONS.result).results
    if len(results) != len(items):
        raise DecodeError("$.results", f"must have {len(items)} elements, not {len(results)}")
    # A node without capacity does not look whether it knows the transaction.
    return [replace(result, status="unknown") if result.reason == Reason.QUEUE_FULL else result for result in results]
