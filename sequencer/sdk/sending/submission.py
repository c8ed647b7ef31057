"""Send one transaction until it is final, and resend it only on evidence that it was lost."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

import anyio

from sequencer.api import methods
from sequencer.api.encoding import from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.min_height import add_min_height
from sequencer.api.results.submissions import OutcomeResponse, ReceiptResponse
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError, LocalError, VerificationError
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.light import (
    LightClient,
    VerifiedReceipt,
)
from sequencer.protocol.primitives import SYSTEM_NAME, Digest, Height
from sequencer.sdk.connection.attempts import is_outcome_pruned, may_have_been_processed
from sequencer.sdk.connection.routing import REJECTIONS_TO_BELIEVE, Router
from sequencer.sdk.connection.transport import Backoff, Endpoint, use_connections_for
from sequencer.sdk.encryption import EARLIER_ATTEMPT, EncryptedItem
from sequencer.sdk.errors import (
    DEADLINE,
    MISSING_BLOCKS,
    DecryptionError,
    DroppedError,
    NotFinalError,
    OutdatedGenesisError,
    RejectedError,
    ResponseError,
    UnreachableError,
    make_unknown_outcome_error,
)
from sequencer.sdk.sending.shared_requests import SharedRequests
from sequencer.sdk.sending.waiting import Turns, WaitPacer, sleep_until_retry, wait_for_outcome
from sequencer.sdk.verification.epoch_sync import get_time_ms
from sequencer.sdk.verification.upgrades import UpgradeFollower

LOSS_EVIDENCE_BLOCKS = 2
"""How many further blocks must pass without an overdue transaction before it is resent."""
_STATUS_BY_REJECTION = {"SEQUENCE_USED": "replaced", "EXPIRED": "expired", "UNFUNDED": "inadmissible"}


class FailoverClient(Protocol):
    """The part of `Client` that a submission uses. `Client` documents the members."""

    router: Router
    shared_requests: SharedRequests
    failover_seconds: float

    @property
    def light(self) -> LightClient: ...

    @property
    def upgrades(self) -> UpgradeFollower: ...

    async def verify_receipt(self, proof: bytes, bundle_id: Digest) -> VerifiedReceipt: ...

    async def wait_for_final(self, bundle_id: Digest, seconds: float) -> VerifiedReceipt: ...


async def make_timeout(router: Router, bundle_id: Digest, seconds: float, *details: str) -> NotFinalError:
    """Return the error for a transaction that is not final after `seconds`, with the problems that the nodes report."""
    summary = f"is not final after {seconds:g} s; it may still become final"
    return NotFinalError(bundle_id, "; ".join([summary, *details, *await router.describe_problems()]))


async def follow_plaintext(
    client: FailoverClient, encrypted: VerifiedReceipt, item: EncryptedItem, deadline: float
) -> VerifiedReceipt:
    """Wait for the receipt of an encrypted bundle's plaintext, or raise `DecryptionError` if the bundle aborted.

    The request reveals the plaintext's id, with which a node could confirm a guess at the contents. The caller must
    therefore already have `encrypted`, which proves that the order is final.
    """
    if encrypted.status is not Status.COMMIT:
        raise DecryptionError(encrypted)
    with anyio.CancelScope(deadline=deadline):
        return await client.wait_for_final(item.plaintext.id, math.inf)
    summary = "was decrypted and admitted, but its outcome is not proven yet"
    raise NotFinalError(item.plaintext.id, "; ".join([summary, *await client.router.describe_problems()]))


@dataclass(slots=True)
class _Attempts:
    """What the failed attempts of one `Submission.submit` have shown."""

    failover_at: float
    """When a node that keeps refusing the transaction loses its turn."""
    unreachable: set[Endpoint] = field(default_factory=set)
    rejections: dict[Endpoint, RejectedError] = field(default_factory=dict)


class Submission:
    """The attempts of one `Client.send_and_wait`. It calls nodes directly, because it must notice every failure."""

    def __init__(
        self,
        client: FailoverClient,
        item: SignedBundle | EncryptedItem,
        seconds: float,
        on_acknowledged: Callable[[], None] = lambda: None,
        *,
        is_new: bool = False,
    ) -> None:
        """Prepare to send an item for `seconds`. `on_acknowledged` runs whenever a node reports that it has it.

        An item `is_new` if the client has just signed it, so that no earlier call can have sent it.
        """
        self.is_exposed = False
        """Whether a node may have the transaction. A rejection then proves nothing, as that copy can still commit."""
        self.is_final = False
        """Whether a receipt has proven that the transaction has used its sequence number."""
        self._on_acknowledged = on_acknowledged
        self._is_new = is_new
        self._was_acknowledged = False
        self._has_caller = True
        self._client = client
        self._item = item
        self._signed = item.signed if isinstance(item, EncryptedItem) else item
        self._seconds = seconds
        self.deadline = anyio.current_time() + seconds
        self._queue_deadline = anyio.current_time() + seconds / 2
        self._router = client.router
        self._endpoint = self._first = self._router.list_nodes()[0]
        self._tried: set[Endpoint] = set()
        """The nodes that have had their turn in the current round."""
        self._backoff = Backoff()
        self._turns = Turns(client.failover_seconds, len(self._router.endpoints))
        self._holders: set[Endpoint] = set()
        """The nodes that have acknowledged the transaction or seen it ordered, and have not forgotten it since."""
        self._has_given_up: dict[Endpoint, bool] = {}
        """True for a node that has dropped the transaction or was never reached, and False if it may have it."""
        self._outage: UnreachableError | ResponseError | None = None
        """The error of the last attempt, if no node has accepted a connection or the node had another genesis."""
        self._refusal: ResponseError | None = None
        """The latest error with which a node has answered, unless a node has taken the transaction since."""
        self._doubt: str | None = None
        """Why the transaction itself may have used the sequence number that a node reports as used."""

    async def start(self) -> None:
        """Hand the transaction to its first node, or raise `RejectedError`."""
        self._client.light.check_trust(get_time_ms())  # Otherwise the outcome could not be verified.
        with anyio.CancelScope(deadline=self.deadline):
            await self._client.upgrades.check()
            self._endpoint = self._first = (await self._router.rank())[0]
            await self.submit()
        if not self.is_exposed:
            if self._outage is not None:
                raise self._outage
            details = ["send it again later", *self._describe_refusal(), *await self._router.describe_problems()]
            if not self._is_new:  # A node without capacity does not look whether it knows the transaction.
                summary = "has run only if it was sent before, because no node had capacity for it in time"
                raise NotFinalError(self._signed.id, "; ".join([summary, *details]))
            summary = f"no node had capacity for 0x{self._signed.id.hex()} in time"
            raise RejectedError(ErrorCode.LIMIT_EXCEEDED, "; ".join([summary, *details]), {"reason": DEADLINE})

    async def finish(self) -> VerifiedReceipt:
        """Wait for the receipt, and resend the transaction whenever it is lost."""
        try:
            with self._use_waiting_connections():
                receipt = await self._wait()
                if isinstance(self._item, EncryptedItem):
                    return await follow_plaintext(self._client, receipt, self._item, self.deadline)
        except OutdatedGenesisError as error:
            raise self._make_unverifiable_error(error) from error
        return receipt

    @property
    def has_timed_out(self) -> bool:
        return anyio.current_time() >= self.deadline

    async def finish_without_caller(self, deadline: float) -> None:
        """Continue until the transaction is final, after its call was cancelled or has timed out. Raise like `finish`.

        Nobody is told the result, so the first report of a rejection or a drop is enough to stop. A further attempt
        could displace a transaction with which the user has replaced this one.
        """
        self._has_caller = False
        self.deadline = math.inf
        with anyio.CancelScope(deadline=deadline), self._use_waiting_connections():
            if not self._was_acknowledged:
                await self.submit()
            await self._wait()

    def _use_waiting_connections(self) -> AbstractContextManager[None]:
        # The system namespace sets these waits apart from those for arbitrary ids, which may never end.
        return use_connections_for([SYSTEM_NAME, *self._list_external_rollups()])

    def _add_holder(self) -> None:
        self._holders.add(self._endpoint)
        self._was_acknowledged = True
        self._on_acknowledged()

    @property
    def _may_have_other_id(self) -> bool:
        """Whether an earlier call may have sent the same plaintext in a form that the nodes cannot relate to this."""
        return isinstance(self._item, EncryptedItem) and not self._is_new

    def _is_invalid(self) -> bool:
        """Return whether the transaction fails a check that needs no state, so that no copy of it can run."""
        result = check_item(self._signed.item_bytes, self._client.light.genesis.item_rules, verify_ed25519)
        # The client may not know a rollup that has just registered.
        return isinstance(result, Rejection) and result.reason is not Reason.UNKNOWN_ROLLUP

    def _list_external_rollups(self) -> list[str]:
        """Return the rollups whose silence would prolong the wait."""
        plaintext = self._item.plaintext if isinstance(self._item, EncryptedItem) else self._item
        used = plaintext.bundle.rollups if isinstance(plaintext, SignedBundle) else ()
        return [
            rollup.name for rollup in self._client.light.genesis.rollups if rollup.is_external and rollup.id in used
        ]

    def _make_unverifiable_error(self, cause: LocalError) -> NotFinalError:
        return NotFinalError(self._signed.id, f"may have executed, but cannot be verified ({cause})")

    async def _check_genesis(self) -> None:
        """Raise instead of sending again if the nodes have restarted with a genesis that the client cannot follow."""
        try:
            await self._client.upgrades.check()
        except LocalError as error:
            if self.is_exposed:
                raise self._make_unverifiable_error(error) from error
            raise

    async def _wait(self) -> VerifiedReceipt:
        with anyio.CancelScope(deadline=self.deadline):
            while (receipt := await self.wait_unless_lost()) is None:
                await self._check_genesis()
                await self.submit()
            self.is_final = True
            if self._endpoint is not self._first:
                self._router.use(self._endpoint)
            return receipt
        raise await make_timeout(self._router, self._signed.id, self._seconds, *self._describe_refusal())

    def _describe_refusal(self) -> list[str]:
        return [] if self._refusal is None else [f"a node has answered: {self._refusal.message}"]

    def _check_open(self) -> None:
        if not self._router.is_closed:
            return
        if self.is_exposed:
            raise NotFinalError(self._signed.id, "may still become final, but the client has been closed")
        raise UnreachableError("the client has been closed", check="connect")

    def _on_dropped(self, status: str, detail: str | None) -> None:
        """Try the next node, so that one node cannot censor the transaction. Raise `DroppedError` after the last."""
        self._has_given_up[self._endpoint] = True
        self._holders.discard(self._endpoint)
        if status == "replaced" and self._may_have_other_id:
            self._doubt = self._doubt or EARLIER_ATTEMPT
        if not self._has_caller or all(map(self._has_given_up.get, self._router.endpoints)):
            if self._doubt is not None:
                raise make_unknown_outcome_error(self._signed.id, self._doubt)
            raise DroppedError(self._signed.id, status, detail)
        self._fail_over()

    def _fail_over(self) -> None:
        """Continue with the most suitable node that has not had its turn."""
        if self._router.list_nodes()[0] is self._endpoint:  # A concurrent call may have switched already.
            self._router.switch()
        self._tried.add(self._endpoint)
        if len(self._tried) == len(self._router.endpoints):
            self._tried.clear()
        self._endpoint = next(endpoint for endpoint in self._router.list_nodes() if endpoint not in self._tried)

    async def _get_second_opinion(self, rejections: dict[Endpoint, RejectedError], failed: set[Endpoint]) -> None:
        """Continue with a node that can confirm a rejection. Raise the rejection if it needs or can get no more."""
        other = None
        if len(rejections) < REJECTIONS_TO_BELIEVE:
            other = await self._router.find_second_opinion({*rejections, *failed})
        if other is None:
            # The first node is the most suitable one. Another may be behind, and reject for that reason.
            raise next(iter(rejections.values()))
        self._endpoint = other

    async def submit(self) -> None:
        """Send the transaction until a node has it or may have it, or until it has queued for too long."""
        attempts = _Attempts(failover_at=anyio.current_time() + self._client.failover_seconds)
        while True:
            slots = self._client.shared_requests.get_submission_slots(self._endpoint, self._signed)
            try:
                slots.acquire_nowait()
            except anyio.WouldBlock:
                # Under a lasting overload, each call would otherwise get its slot too late to learn its outcome.
                may_give_up = not self.is_exposed and self._outage is None
                with (
                    anyio.CancelScope(deadline=self._queue_deadline if may_give_up else math.inf) as queueing,
                    self._turns.limit_calls() as turn,
                ):
                    await slots.acquire()
                if queueing.cancelled_caught:
                    return
                if turn.cancelled_caught:
                    self._fail_over()
                    continue
            try:
                if await self._attempt(attempts):
                    return
            finally:
                slots.release()
            await self._check_genesis()

    async def _attempt(self, attempts: _Attempts) -> bool:
        """Send the transaction once, and return whether a node may have it now. After a failure, pause first."""
        await anyio.lowlevel.checkpoint_if_cancelled()
        self._check_open()
        hint_ms = 0
        self._outage = None
        was_exposed = self.is_exposed
        self.is_exposed = True  # If the call is cancelled, the node may have the transaction.
        try:
            with self._turns.limit_calls():
                await self._client.shared_requests.submit(self._endpoint, self._signed, self._client.light.genesis.hash)
                self._add_holder()
            self._has_given_up[self._endpoint] = False
            self._refusal = None
            return True
        except RejectedError as error:
            if error.reason == "DUPLICATE" or (error.reason == "SEQUENCE_USED" and "record" in error.data):
                self._add_holder()
                return True
            may_have_run = was_exposed or (error.reason == "SEQUENCE_USED" and self._may_have_other_id)
            if not may_have_run:
                self.is_exposed = False
                self._has_given_up[self._endpoint] = True
                attempts.rejections[self._endpoint] = error
                await self._get_second_opinion(attempts.rejections, attempts.unreachable)
                return False
            if self._is_invalid() or not (self._has_caller or self._was_acknowledged):
                raise
            self._refusal = error
            if error.reason not in _STATUS_BY_REJECTION:
                return True
            self._on_dropped(_STATUS_BY_REJECTION[error.reason], error.reason)
        except UnreachableError as error:
            self.is_exposed = was_exposed or may_have_been_processed(error)
            self._has_given_up.setdefault(self._endpoint, not may_have_been_processed(error))
            attempts.unreachable.add(self._endpoint)
            if not self.is_exposed and len(attempts.unreachable) == len(self._router.endpoints):
                if not self._router.has_reached_a_node:
                    raise
                self._outage = error  # All nodes restart at once in an upgrade.
            self._fail_over()
        except DecodeError:
            self._fail_over()
        except ResponseError as error:
            hint_ms = error.retry_after_ms
            self._on_error(error, attempts, was_exposed)
        delay = max(self._backoff.next_delay(), min(hint_ms, Backoff.MAX_HINT_MS) / 1_000)
        await sleep_until_retry(anyio.current_time() + delay)
        return False

    def _on_error(self, error: ResponseError, attempts: _Attempts, was_exposed: bool) -> None:
        """Choose the node for the next attempt after an answer other than a rejection, or raise if none is useful."""
        if is_outcome_pruned(error):
            self._refusal = error
            self._doubt = error.message
            self._on_dropped("replaced", None)
            return
        has_failed = error.code == ErrorCode.INTERNAL_ERROR
        if not (error.is_retryable or has_failed or (was_exposed and self._has_caller)):
            raise error
        self._refusal = error
        has_other_genesis = error.code == ErrorCode.OTHER_GENESIS
        if has_other_genesis:
            self._outage = error
            self._client.upgrades.on_refusal()
        self.is_exposed = was_exposed or may_have_been_processed(error)
        if has_failed or has_other_genesis or anyio.current_time() >= attempts.failover_at:
            attempts.failover_at = anyio.current_time() + self._client.failover_seconds
            self._fail_over()

    async def wait_unless_lost(self) -> VerifiedReceipt | None:
        """Return the verified receipt, or None on evidence of loss.

        Once the transaction is overdue, the nodes are asked in turn, because the first may be cut off from the chain.
        """
        recipient = self._endpoint
        is_overdue = False
        heights: dict[Endpoint, Height] = {}
        pacer = WaitPacer()
        while True:
            deadline = anyio.current_time() + self._turns.seconds
            try:
                with self._turns.limit_calls():
                    if is_overdue and self._endpoint not in self._holders and await self._is_lost(heights):
                        return None
                    ask = partial(self._client.shared_requests.get_outcome, self._endpoint, self._signed.id, deadline)
                    outcome = await wait_for_outcome(ask, deadline, pacer)
                    if outcome is not None and outcome.is_conclusive:
                        return await self._conclude(outcome)
                    if outcome is not None and outcome.status == "unknown":
                        self._holders.discard(self._endpoint)
            except (VerificationError, DecodeError, UnreachableError, ResponseError):
                await anyio.sleep(self._backoff.next_delay())
                if self._endpoint is recipient:
                    self._fail_over()
                    return None
            await self._client.upgrades.finish_update()
            is_overdue = True
            self._turns.advance()
            self._fail_over()

    async def _conclude(self, outcome: OutcomeResponse) -> VerifiedReceipt | None:
        """Verify a conclusive outcome, or return None if it says that the node has dropped the transaction."""
        if outcome.proof is not None:
            return await self._client.verify_receipt(outcome.proof, self._signed.id)
        if outcome.status == "unknown":
            self._doubt = MISSING_BLOCKS
        self._on_dropped(outcome.status, outcome.reason)
        await anyio.sleep(self._backoff.next_delay())
        return None

    async def _is_lost(self, heights: dict[Endpoint, Height]) -> bool:
        """Return whether the current node's chain has advanced without the transaction since it became overdue.

        `heights` keeps the first height that each node has reported.
        """
        endpoint = self._endpoint
        try:
            if not await self._is_unordered(min_height=0):
                return False
            if endpoint not in heights:
                heights[endpoint] = (await endpoint.request(methods.STATUS, methods.NoParams())).height
            return await self._is_unordered(min_height=heights[endpoint] + LOSS_EVIDENCE_BLOCKS)
        except ResponseError as error:
            if not error.is_retryable:
                raise
            return False  # The node is busy, or its chain has stalled.

    async def _is_unordered(self, min_height: Height) -> bool:
        """Return whether the current node, once it has this height, has neither ordered nor dropped the transaction."""
        parameters = methods.ReceiptParams(self._signed.id)
        result = await self._endpoint.call(
            methods.GET_TRANSACTION_RECEIPT.name, parameters, add_min_height("", min_height)
        )
        receipt = from_json(result, ReceiptResponse)
        if receipt.height is not None:
            self._add_holder()
        return receipt.height is None and not receipt.is_conclusive
