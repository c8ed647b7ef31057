"""Sign a bundle again after it has timed out behind other bundles, while none of its rollups was late (A8f).

A verified abort is final, so at most one attempt of a call takes effect. All attempts share the caller's time and her
limit on the price. A repeated command only continues the attempt in its journal, because its user may have sent other
transactions since.

An abort also makes a bundle public, so that others can act before the next attempt. Unless the caller has chosen the
number of attempts, there is therefore only one if that could worsen her terms.
"""

import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from typing import NamedTuple, TypeAlias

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


@dataclass(frozen=True)
class AttemptTerms:
    """What the caller's limits and the earlier attempts allow the next attempt."""

    total_seconds: float
    total_price: int | None
    """The caller's `max_price`, if she has set one."""
    entry: JournalEntry | None
    earlier: tuple[Attempt, ...]
    deadline: float = math.inf
    """When the caller's time ends. That time starts with the first submission."""
    sequence: int | None = None
    """The sequence number that directly follows the previous attempt, if this run has made one."""

    @property
    def seconds(self) -> float:
        """The time that is left."""
        return min(self.total_seconds, self.deadline - anyio.current_time())

    @property
    def max_price(self) -> int | None:
        """What the earlier attempts have left of the caller's `max_price`, if she has set one."""
        return None if self.total_price is None else self.total_price - sum(attempt.price for attempt in self.earlier)

    def check_order(self, sequence: int) -> None:
        """Raise `LocalError` unless an attempt with this sequence number would directly follow the previous one.

        All commands of a payer use one nonce key, so its user can rely on their order.
        """
        if self.sequence not in (None, sequence):
            raise LocalError("another attempt would run after a later transaction of its nonce key")


class SignedAttempt(NamedTuple):
    """An attempt that no node has seen yet."""

    submission: Submission
    bundle: Bundle | None
    """None if it must not be signed again, for example because it is encrypted or the caller has fixed its order."""
    send: Callable[[], Awaitable[VerifiedReceipt]]
    """Starts the submission, and returns its receipt."""


SignAttempt: TypeAlias = Callable[[AttemptTerms, ExitStack], Awaitable[SignedAttempt]]
"""Signs an attempt within its terms. What it puts on the stack is released when that attempt ends."""


class Attempts:
    """Makes the attempts of one call."""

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
        self._genesis = genesis
        self._limit = limit or DEFAULT_ATTEMPTS
        self._terms = AttemptTerms(seconds, max_price, entry, earlier=() if entry is None else entry.earlier_attempts)
        self._may_be_public = limit is not None
        """Whether others may know the bundle before an attempt, by the caller's choice or since the first attempt."""

    async def run(self, sign: SignAttempt) -> VerifiedReceipt:
        """Sign and send each attempt, and return the last receipt with its `earlier_attempts`.

        If a further attempt cannot be signed, the result is the abort of the one before it. A failure after that is an
        error, because a node can reject an attempt and still pass it on.
        """
        with self._enclose_attempt() as resources:
            attempt = await sign(self._terms, resources)
            receipt = await self._send(attempt)
        while receipt.reason == QUEUE_TIMEOUT and await self._allow_successor(attempt, receipt):
            with self._enclose_attempt() as resources:
                if (successor := await self._sign_in_time(sign, resources)) is None:
                    break
                attempt = successor
                receipt = await self._send(attempt)
        if receipt.reason == QUEUE_TIMEOUT and self._terms.entry is not None:
            self._terms.entry.discard()
        return receipt

    @contextmanager
    def _enclose_attempt(self) -> Iterator[ExitStack]:
        """Provide the stack of an attempt, and add the earlier attempts to its error."""
        try:
            with ExitStack() as resources:
                yield resources
        except ClientError as error:
            error.earlier_attempts = self._terms.earlier
            raise

    async def _sign_in_time(self, sign: SignAttempt, resources: ExitStack) -> SignedAttempt | None:
        """Return a further attempt, or None if signing it fails or uses up the time."""
        with anyio.CancelScope(deadline=self._terms.deadline), suppress(SequencerError):
            return await sign(self._terms, resources)
        return None

    async def _send(self, attempt: SignedAttempt) -> VerifiedReceipt:
        self._terms = replace(self._terms, deadline=min(self._terms.deadline, attempt.submission.deadline))
        attempt.submission.may_get_successor = True
        receipt = await attempt.send()
        return replace(receipt, earlier_attempts=self._terms.earlier) if self._terms.earlier else receipt

    async def _allow_successor(self, attempt: SignedAttempt, abort: VerifiedReceipt) -> bool:
        """Return whether another attempt may follow a timeout. If so, record the timeout and set the new terms."""
        bundle = attempt.bundle
        if bundle is None or not _can_run_later(bundle, abort):
            return False
        earlier = (*self._terms.earlier, _describe_attempt(bundle, abort, self._genesis))
        terms = replace(self._terms, earlier=earlier, sequence=bundle.sequence + 1)
        is_spent = terms.max_price is not None and terms.max_price < 1
        if is_spent or len(earlier) >= self._limit or terms.seconds < MIN_SECONDS_LEFT:
            return False
        if not self._may_be_public and not all(_has_fixed_effect(leg, self._genesis) for leg in bundle.legs):
            self._may_be_public = await _was_gossiped(attempt.submission, terms.deadline - MIN_SECONDS_LEFT)
            if not self._may_be_public:
                return False
        if terms.entry is not None:
            terms.entry.set_earlier_attempts(earlier)
        self._terms = terms
        return True


def has_own_price(bundle: Bundle, genesis: Genesis, prices: Prices) -> bool:
    """Return whether a bundle's `max_price` is neither the default nor the one that these prices suggest."""
    return bundle.max_price not in (DEFAULT_MAX_PRICE, with_suggested_price(bundle, genesis, prices).max_price)


def _describe_attempt(bundle: Bundle, abort: VerifiedReceipt, genesis: Genesis) -> Attempt:
    # No bundle pays less than this fee, so the multiple is never too low.
    lowest_fee = max(compute_fee(bundle, genesis.parameters), 1)
    return Attempt(abort.bundle_id, abort.fee, -(-abort.fee // lowest_fee))


async def _was_gossiped(submission: Submission, deadline: float) -> bool:
    """Return whether a submission went to a node that gossips. A node that does not say so in time counts as none."""
    if (node := submission.recipient) is None:
        return False
    with anyio.CancelScope(deadline=deadline), suppress(SequencerError):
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
