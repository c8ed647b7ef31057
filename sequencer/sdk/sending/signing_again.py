"""Sign a bundle again after it has timed out behind other bundles, while none of its rollups was late (A8f).

A verified abort is final, so at most one attempt of a call takes effect. All attempts share the caller's time and her
limit on the price. A repeated command only continues the attempt in its journal, because its user may have sent other
transactions since.

An abort also makes a bundle public, so that others can act before the next attempt. Unless the caller has chosen the
number of attempts, there is therefore only one if that could worsen her terms.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace

import anyio

from sequencer.api import methods
from sequencer.api.results.common import Prices
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import LocalError, SequencerError
from sequencer.protocol.items.bundle import DEFAULT_MAX_PRICE, Bundle, HeightWindow, Leg, OutputReference, TimeWindow
from sequencer.protocol.items.fees import compute_fee
from sequencer.protocol.items.outcome import QUEUE_TIMEOUT
from sequencer.protocol.light.receipts import Attempt, VerifiedReceipt
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.sdk.builder import with_suggested_price
from sequencer.sdk.errors import ClientError
from sequencer.sdk.sending.journal import JournalEntry
from sequencer.sdk.sending.submission import Submission
from sequencer.sdk.verification.epoch_sync import get_time_ms
from sequencer.vm.registry import LEDGER_OPERATIONS, is_builtin

DEFAULT_ATTEMPTS = 3
MIN_SECONDS_LEFT = 5.0
"""With less time, a further attempt would probably turn a proven abort into an unknown outcome."""
_GOSSIPING_ROLES = ("executor", "full")


def check_attempts(attempts: int | None) -> None:
    """Raise `LocalError` unless a caller's number of attempts is valid."""
    if attempts is not None and (type(attempts) is not int or attempts < 1):
        raise LocalError(f"attempts: must be a whole number of at least 1, or None for the default, not {attempts!r}")


class Attempts:
    """The attempts of one call. `run` makes them, and each passes its submission to `begin` before it starts that."""

    def __init__(
        self,
        genesis: Genesis,
        seconds: float,
        limit: int | None,
        entry: JournalEntry | None = None,
        max_price: int | None = None,
    ) -> None:
        """Take the caller's limits. An `entry` has attempts if the last one of an earlier run has become void."""
        check_attempts(limit)
        self.entry = entry
        self.earlier = () if entry is None else entry.earlier_attempts
        self._bundle: Bundle | None = None
        """The bundle of the latest attempt, if that may be signed again."""
        self._genesis = genesis
        self._seconds = seconds
        self._max_price = max_price
        self._limit = limit or DEFAULT_ATTEMPTS
        self._may_be_public = limit is not None
        """Whether others may know the bundle before an attempt, by the caller's choice or since the first attempt."""
        self._deadline = math.inf
        self._preparation = anyio.CancelScope()
        self._submission: Submission | None = None

    @property
    def seconds(self) -> float:
        """The time that is left. It starts with the first submission."""
        return min(self._seconds, self._deadline - anyio.current_time())

    @property
    def max_price(self) -> int | None:
        """What the earlier attempts have left of the caller's `max_price`, if she has set one."""
        return None if self._max_price is None else self._max_price - sum(attempt.price for attempt in self.earlier)

    def has_hidden_limit(self, bundle: Bundle, prices: Prices) -> bool:
        """Return whether a caller's own code has chosen the bundle's `max_price`, which no attempt can then lower."""
        defaults = (DEFAULT_MAX_PRICE, with_suggested_price(bundle, self._genesis, prices).max_price)
        return self._max_price is None and bundle.max_price not in defaults

    def require_order(self, sequence: int) -> None:
        """End the attempts unless the next one, with this sequence number, would directly follow the latest.

        All commands of a payer use one nonce key, so its user can rely on their order.
        """
        if self._bundle is not None and sequence != self._bundle.sequence + 1:
            raise LocalError("another attempt would run after a later transaction of its nonce key")

    def begin(self, submission: Submission, bundle: Bundle | None) -> None:
        """Note an attempt. `bundle` is None if it is encrypted, or if the caller has fixed its order."""
        self._preparation.deadline = math.inf
        self._deadline = min(self._deadline, submission.deadline)
        self._submission = submission
        self._bundle = bundle
        submission.may_get_successor = True

    async def run(self, send: Callable[[], Awaitable[VerifiedReceipt]]) -> VerifiedReceipt:
        """Call `send` for each attempt, and return the last receipt with its `earlier_attempts`.

        If a further attempt cannot be signed, the result is the abort of the one before it.
        """
        receipt = await self._send(send)
        while receipt.reason == QUEUE_TIMEOUT:
            if not await self._prepare_successor(receipt) or (following := await self._send_successor(send)) is None:
                if self.entry is not None:
                    self.entry.discard()
                break
            receipt = following
        return receipt

    async def _send(self, send: Callable[[], Awaitable[VerifiedReceipt]]) -> VerifiedReceipt:
        try:
            receipt = await send()
        except ClientError as error:
            error.earlier_attempts = self.earlier
            raise
        return replace(receipt, earlier_attempts=self.earlier) if self.earlier else receipt

    async def _send_successor(self, send: Callable[[], Awaitable[VerifiedReceipt]]) -> VerifiedReceipt | None:
        """Return the receipt of a further attempt, or None if that has ended before it was submitted."""
        previous = self._submission
        with anyio.CancelScope(deadline=self._deadline) as self._preparation:
            try:
                return await self._send(send)
            except SequencerError:
                # A node can reject an attempt and still pass it on, so the earlier abort would promise too much.
                if self._submission is not previous:
                    raise
        return None

    async def _prepare_successor(self, abort: VerifiedReceipt) -> bool:
        """Count an attempt that has timed out, and return whether another one may follow it."""
        if self._bundle is None or not _can_run_later(self._bundle, abort):
            return False
        # No bundle pays less than this fee, so the multiple is never too low.
        lowest_fee = max(compute_fee(self._bundle, self._genesis.parameters), 1)
        self.earlier += (Attempt(abort.bundle_id, abort.fee, -(-abort.fee // lowest_fee)),)
        is_spent = self.max_price is not None and self.max_price < 1
        if is_spent or len(self.earlier) >= self._limit or self.seconds < MIN_SECONDS_LEFT:
            return False
        if not self._may_be_public and not all(_has_fixed_effect(leg, self._genesis) for leg in self._bundle.legs):
            self._may_be_public = await self._was_gossiped()
            if not self._may_be_public:
                return False
        if self.entry is not None:
            self.entry.set_earlier_attempts(self.earlier)
        return True

    async def _was_gossiped(self) -> bool:
        """Return whether the latest attempt went to a node that gossips. A node that does not say so counts as none."""
        if self._submission is None or (node := self._submission.recipient) is None:
            return False
        with anyio.CancelScope(deadline=self._deadline - MIN_SECONDS_LEFT), suppress(SequencerError):
            return (await node.request(methods.STATUS, methods.NoParams())).role in _GOSSIPING_ROLES
        return False


def _has_fixed_effect(leg: Leg, genesis: Genesis) -> bool:
    """Return whether no other transaction can change what a leg does if it succeeds."""
    if leg.rollup == SYSTEM_NAMESPACE:
        return True
    rollup = next((rollup for rollup in genesis.rollups if rollup.id == leg.rollup), None)
    if rollup is None or not is_builtin(rollup) or leg.entries:
        return False
    return all(
        operation.name in LEDGER_OPERATIONS
        # The output `amount` repeats an argument, whereas all others come from the state.
        and all(value.name == "amount" for value in operation.arguments if isinstance(value, OutputReference))
        for operation in leg.operations
    )


def _can_run_later(bundle: Bundle, timeout: VerifiedReceipt) -> bool:
    """Return whether a bundle would mean the same at a later position, and could still commit there."""
    if bundle.deps or bundle.no_wait:
        return False
    return not any(
        (isinstance(condition, HeightWindow) and condition.high <= timeout.decided_height)
        or (isinstance(condition, TimeWindow) and condition.high_ms <= max(timeout.time_ms, get_time_ms()))
        for leg in bundle.legs
        for condition in leg.conditions
    )
