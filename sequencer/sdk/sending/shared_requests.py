"""The three requests of a transaction, which concurrent calls share: for its payer, its submission and its outcome.

A request costs both sides more than a transaction does. Each method here makes one attempt for one transaction, and
raises what a request of its own would raise. Retries, deadlines and verification remain with each caller.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeVar
from weakref import WeakValueDictionary

import anyio

from sequencer.api import methods
from sequencer.api.encoding import from_json, to_json
from sequencer.api.errors import ErrorCode, make_submission_error
from sequencer.api.genesis_condition import add_genesis_condition
from sequencer.api.min_height import add_min_height, is_read
from sequencer.api.results.state import AccountResponse
from sequencer.api.results.submissions import OutcomeResponse, SubmissionResponse
from sequencer.api.transactions import RawTransaction
from sequencer.api.waiting import OUTCOME_METHODS, to_wait_ms
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import Address, Digest, Height
from sequencer.sdk.connection.transport import (
    MAX_CONNECTIONS,
    MAX_WAITING_CONNECTIONS,
    Endpoint,
    RpcCaller,
    get_needed_rollups,
)
from sequencer.sdk.errors import ResponseError, UnreachableError, make_response_error
from sequencer.sdk.sending.background import BackgroundTasks
from sequencer.sdk.sending.call_groups import MAX_GROUP_SIZE, CallQueue, GroupLimit

MAX_SHARED_ITEM_BYTES = 3_072
"""A larger transaction travels alone, so that it delays no small one. A full group fits a node's default limits."""
WAIT_TOLERANCE_SECONDS = 0.25
"""How much longer than it has asked for a call may wait, so that waits with similar deadlines end in one answer."""

_Argument = TypeVar("_Argument")
_Result = TypeVar("_Result")


class _AccountRead(NamedTuple):
    address: Address
    min_height: Height


class _OutcomeWait(NamedTuple):
    item_id: Digest
    deadline: float


class SharedRequests:
    """Makes the requests of one client's transactions."""

    def __init__(self, tasks: BackgroundTasks) -> None:
        self._tasks = tasks
        self._queues: WeakValueDictionary[Hashable, CallQueue[Any, Any]] = WeakValueDictionary()
        self._limits: dict[tuple[RpcCaller, str], GroupLimit] = {}
        self._submission_slots: WeakValueDictionary[Hashable, anyio.Semaphore] = WeakValueDictionary()

    async def get_account(self, node: RpcCaller, address: Address, min_height: Height) -> AccountResponse:
        """Return an account as of `min_height` or later."""
        queue = self._get_queue(node, methods.GET_ACCOUNTS.name, _read_accounts)
        return await queue.call(_AccountRead(address, min_height))

    def get_submission_slots(self, node: Endpoint, signed: SignedBundle) -> anyio.Semaphore:
        """Return the limit on concurrent attempts to give a node bundles of this size for the same rollups.

        A refused attempt keeps its slot while it pauses, so the node gets few retries however many calls are waiting.
        """
        count = MAX_CONNECTIONS if _is_large(signed) else MAX_GROUP_SIZE
        key = (node, frozenset(signed.bundle.rollups), count)
        slots = self._submission_slots.get(key)
        if slots is None:
            slots = anyio.Semaphore(count, fast_acquire=True)
            self._submission_slots[key] = slots
        return slots

    async def submit(self, node: Endpoint, signed: SignedBundle, genesis_hash: Digest) -> None:
        """Offer a transaction to a node, which takes it only if it has this genesis. Sending it again is no error."""
        # A node can be slow to admit the bundles of one rollup, as when it must load the state of a fork.
        kind = signed.id if _is_large(signed) else frozenset(signed.bundle.rollups)
        send = partial(_send_transactions, genesis_hash)
        queue = self._get_queue(node, methods.SEND_TRANSACTIONS.name, send, genesis_hash, kind)
        try:
            response = await queue.call(signed)
        except UnreachableError as error:
            if error.check != "http.413":
                raise
            problem = f"a proxy has refused a transaction of {len(signed.item_bytes)} bytes with HTTP 413"
            message = f"{node.url}: {problem}; raise its limit on bodies, or use another node"
            raise ResponseError(ErrorCode.INVALID_REQUEST, message, {"limit": "max_body_bytes"}) from None
        if response.status in ("rejected", "unknown"):
            failure = make_submission_error(response)
            raise make_response_error(int(failure.code), str(failure), to_json(failure.data))

    async def get_outcome(self, node: Endpoint, item_id: Digest, deadline: float) -> OutcomeResponse:
        """Return a transaction's outcome once it is conclusive, at `deadline`, or when the node holds no more calls."""
        queue = self._get_queue(node, methods.GET_OUTCOMES.name, _wait_for_outcomes)
        while True:
            outcome = await queue.call(_OutcomeWait(item_id, deadline))
            if outcome is not None:
                return outcome

    def _get_queue(
        self,
        node: RpcCaller,
        method: str,
        send: Callable[[RpcCaller, list[_Argument]], Awaitable[Sequence[_Result]]],
        *distinctions: Hashable,
    ) -> CallQueue[_Argument, _Result]:
        """Return the queue of the calls that have the same node, method, needed rollups and `distinctions`."""
        key = (node, method, get_needed_rollups(), *distinctions)
        queue = self._queues.get(key)
        if queue is None:
            queue = CallQueue(
                partial(send, node),
                tasks=self._tasks,
                limit=self._limits.setdefault((node, method), GroupLimit(is_read=is_read(method))),
                max_requests=MAX_WAITING_CONNECTIONS if method in OUTCOME_METHODS else MAX_CONNECTIONS,
            )
            self._queues[key] = queue
        return queue


def _is_large(signed: SignedBundle) -> bool:
    return len(signed.item_bytes) > MAX_SHARED_ITEM_BYTES


async def _read_accounts(node: RpcCaller, reads: list[_AccountRead]) -> list[AccountResponse]:
    addresses = list(dict.fromkeys(read.address for read in reads))
    path = add_min_height("", max(read.min_height for read in reads))
    result = await node.call(methods.GET_ACCOUNTS.name, methods.AccountsParams(addresses), path)
    accounts = {account.address: account for account in from_json(result, methods.GET_ACCOUNTS.result)}
    if list(accounts) != addresses:
        raise DecodeError("$", "must have the requested accounts")
    return [accounts[read.address] for read in reads]


async def _send_transactions(
    genesis_hash: Digest, node: RpcCaller, transactions: list[SignedBundle]
) -> Sequence[SubmissionResponse]:
    parameters = methods.SendManyParams([RawTransaction(signed.item_bytes) for signed in transactions])
    result = await node.call(methods.SEND_TRANSACTIONS.name, parameters, add_genesis_condition("", genesis_hash))
    return from_json(result, methods.SEND_TRANSACTIONS.result).results


async def _wait_for_outcomes(node: RpcCaller, waits: list[_OutcomeWait]) -> Sequence[OutcomeResponse | None]:
    """Return the outcomes, with None for each wait that has ended early only because another one has."""
    deadlines = [wait.deadline for wait in waits]
    deadline = min(min(deadlines) + WAIT_TOLERANCE_SECONDS, max(deadlines))
    parameters = methods.OutcomesParams([wait.item_id for wait in waits], to_wait_ms(deadline - anyio.current_time()))
    outcomes = await node.request(methods.GET_OUTCOMES, parameters)
    now = anyio.current_time()
    ended = [
        outcome if outcome.is_conclusive or now >= wait.deadline else None
        for wait, outcome in zip(waits, outcomes, strict=False)
    ]
    return ended if any(ended) else outcomes
