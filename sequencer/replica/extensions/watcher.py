"""Assert an optimistic rollup's segments, and challenge the false assertions of others (W10, W13).

A segment is a run of the rollup's steps, and an assertion states their results. It becomes final unless somebody
challenges it within its window. A challenge reaches the log as an upload, which is split into several bundles.

Any node that executes the rollup watches it, whether or not its key has a seat. It pays for uploads from an account
of its own, because users could drain that of its gateway.
"""

from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.engine.secured_queries import make_security_context
from sequencer.execution.extensions.secured_rollups.assertions import check_assertion, may_assert
from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.execution.extensions.secured_rollups.step_log import StepLog
from sequencer.execution.extensions.secured_rollups.uploads import ANNOUNCEMENT_MS
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.host.effects import PublishItems
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.secured_bundle import MAX_PART_BYTES, MAX_UPLOAD_BYTES
from sequencer.protocol.items.fees import (
    NONCE_KEY_BYTES,
    VERIFICATION_BYTES,
    Usage,
    compute_surcharge,
)
from sequencer.protocol.parameters import MAX_ITEM_BYTES, Parameters
from sequencer.protocol.pricing import MIN_PRICE, Resource, round_price
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Height, RollupId
from sequencer.protocol.secured_rollups.records import Progress, read_assertion, read_upload
from sequencer.protocol.secured_rollups.uploads import (
    AccountAssertion,
    UploadContent,
    make_announced_legs,
    make_upload_legs,
)
from sequencer.protocol.secured_rollups.window_clock import MAX_CHALLENGE_PRICE
from sequencer.vm.extensions.secured_rollups import StepVM

ASSERTION_HEIGHTS = 4
"""An assertion that has not reached the log is signed anew at multiples of this height, as all executors do."""
RESEND_HEIGHTS = 8
OVERDUE_HEIGHTS = 3 * RESEND_HEIGHTS
"""A watcher warns if the log lacks its challenge this long after it could first have been admitted."""
RESERVED_CHALLENGES = 2
"""A watcher pays for assertions only while it keeps the fees of this many challenges. Anybody can make assertions due
by sending escapes, and faulty executors can make a challenge stale by challenging themselves first.
"""
MIN_REMAINING_MS = 300_000
"""A postponed challenge starts when a quarter of `challenge_ms` remains of its window, or this time if that is more."""
NONCE_KEY = 0
"""The nonce key of the watcher's uploads.

An upload can open this nonce key however full or expensive the system state is (A28d, A54).
"""


def compute_max_upload_fee(parameters: Parameters, price: int = MIN_PRICE) -> int:
    """Return an upper bound on the fees of one announced upload at this price of uploads, without its deposit."""
    part_fee = parameters.fee_base + parameters.fee_per_byte * MAX_ITEM_BYTES
    lowest = -(-MAX_UPLOAD_BYTES // MAX_PART_BYTES) * part_fee + parameters.fee_per_state_byte * NONCE_KEY_BYTES
    usage = Usage(SYSTEM_NAMESPACE, Resource.UPLOADS, MAX_UPLOAD_BYTES + 2 * VERIFICATION_BYTES)
    return lowest + compute_surcharge(usage, price, parameters)


class Watcher:
    """Checks the assertions of one optimistic rollup after each block, makes true ones and challenges false ones."""

    def __init__(self, rollup: RollupId, signer: Signer) -> None:
        self._rollup = rollup
        self._signer = signer
        self._account = signer.public_key
        self._due_since: tuple[int, Height] = (-1, 0)
        """The segment that awaits an assertion, and the first height at which it did."""
        self._parts: list[SignedBundle] = []
        """The parts of the current upload that the log has not admitted."""
        self._announcement: SignedBundle | None = None
        """The part that announces a challenge, as long as the other parts are kept secret."""
        self._executed_height: Height = 0
        self._next_publication: Height = 0
        self._false_segment: int | None = None
        """The segment of the false assertion that stood after the previous block."""
        self._balance_to_recover = 0
        """The highest fee balance with which this watcher has started a challenge."""
        self._waiting_height: Height = 0
        """The latest height at which a challenge was postponed or too expensive."""
        self._divergence: str | None = None
        self._shortfall: str | None = None
        self._obstacle: str | None = None
        self._has_had_funds = False

    @property
    def awaits_first_funds(self) -> bool:
        """Whether nobody has funded this watcher yet, and it has seen nothing that it would have to challenge."""
        return not self._has_had_funds and self._false_segment is None and self._divergence is None

    @property
    def problem(self) -> str | None:
        """Why this node cannot protect the rollup, or has failed to. It is None if nothing is wrong."""
        return "; ".join(filter(None, (self._divergence, self._obstacle, self._shortfall))) or None

    def on_executed(self, executed: ExecutedState) -> Assertion | None:
        """Start an upload if one is due, and return the assertion that the seats are to sign at this height, if any."""
        log = executed.audits.get_step_log(self._rollup)
        context = make_security_context(executed, self._rollup)
        self._executed_height = executed.height
        self._has_had_funds |= executed.system.get_fee_balance(self._account) > 0
        self._has_had_funds |= executed.system.get_sequence(self._account, NONCE_KEY) > 0
        self._follow_fraud(log, context.progress)
        assertion = self._find_assertion(log, context, executed.height)
        fallback = assertion if assertion is not None and may_assert(context, self._account) else None
        self._shortfall = self._find_shortfall(
            executed, MAX_CHALLENGE_PRICE * MIN_PRICE, is_asserting=fallback is not None
        )
        is_idle = self._has_upload_ended(executed)
        postponement = self._find_postponement(executed, context, log.fraud) if is_idle else None
        if postponement or _is_too_expensive(executed):
            self._waiting_height = executed.height
        self._obstacle = (
            postponement or self._find_refusal(executed, log.fraud) or _find_unchecked(log, context.progress)
        )
        # Most challenges are far below the largest size, so one is worth trying at any price.
        if is_idle and not postponement and self._find_shortfall(executed, MIN_PRICE, is_asserting=False) is None:
            if log.fraud is not None:
                self._challenge(executed, log, _get_remaining_ms(context, log.fraud))
            elif fallback is not None and self._shortfall is None:
                self._upload(executed, AccountAssertion(fallback))
        if assertion is not None and self._is_due(assertion):
            return assertion
        return None

    def _challenge(self, executed: ExecutedState, log: StepLog, remaining_ms: int) -> None:
        """Upload a challenge, with an announcement first if `remaining_ms` of the challenge window allow that."""
        self._balance_to_recover = max(self._balance_to_recover, executed.system.get_fee_balance(self._account))
        vm = executed.create_vms()[self._rollup]
        assert isinstance(vm, StepVM)
        challenge = log.make_challenge(vm, executed.latest.get_state(self._rollup))
        self._upload(executed, challenge, announces=remaining_ms > 2 * ANNOUNCEMENT_MS)

    def _follow_fraud(self, log: StepLog, progress: Progress) -> None:
        if self._false_segment is not None and progress.final > self._false_segment:
            self._divergence = f"a false assertion on segment {self._false_segment} has become final"
        self._false_segment = None if log.fraud is None else log.fraud.segment

    def _find_assertion(self, log: StepLog, context: RollupContext, height: Height) -> Assertion | None:
        """Return the true assertion that the next block would admit, if there is one."""
        progress = context.progress
        if log.fraud is not None or progress.asserted == progress.closed:
            return None
        count = len(context.get_segment(progress.asserted).steps)
        assertion = log.make_assertion(self._rollup, height, progress.asserted, count)
        if assertion is not None and assertion.start_root != progress.asserted_root:
            self._divergence = f"segment {assertion.segment} starts from a root that differs from this node's state"
        if assertion is None or check_assertion(context, assertion):
            return None
        return assertion

    def _has_upload_ended(self, executed: ExecutedState) -> bool:
        """Forget the parts that the log has admitted, and return whether another upload can start."""
        sequence = executed.system.get_sequence(self._account, NONCE_KEY)
        self._parts = [part for part in self._parts if part.bundle.sequence >= sequence]
        if self._announcement is not None and self._announcement.bundle.sequence < sequence:
            self._announcement = None
            self._next_publication = 0
        upload = read_upload(executed.system.get, self._account)
        return not self._parts and (upload is None or not upload.is_complete)

    def _find_shortfall(self, executed: ExecutedState, price: int, is_asserting: bool) -> str | None:
        """Return a warning if this watcher's fee balance could not pay for the largest challenge at `price`.

        If `is_asserting`, the balance must cover an assertion and `RESERVED_CHALLENGES` challenges.
        """
        parameters = executed.amended_genesis.parameters
        balance = executed.system.get_fee_balance(self._account)
        deposit = 0 if read_upload(executed.system.get, self._account) else parameters.upload_deposit
        fee = compute_max_upload_fee(parameters, price)
        duty = "a challenge"
        needed = deposit + fee
        if is_asserting and balance >= needed:
            needed += RESERVED_CHALLENGES * fee
            duty = "an assertion"
        if balance >= needed:
            return None
        remedy = f"fund 0x{self._account.hex()} with {needed} fee units, using `sequencer account pay`"
        return f"this node could not pay for {duty}; {remedy}"

    def _find_postponement(
        self, executed: ExecutedState, context: RollupContext, false: Assertion | None
    ) -> str | None:
        """Return why the challenge of a false assertion is left until late in its window, if it is.

        Whoever asserts falsely can prove that fraud first, and so waste the fees of this node's challenge. That drops
        all later assertions too, so a watcher that waits loses at most one challenge for each wait.
        """
        loss = self._balance_to_recover - executed.system.get_fee_balance(self._account)
        if false is None or loss <= 0:
            return None
        margin_ms = max(context.parameters.challenge_ms // 4, MIN_REMAINING_MS)
        if _get_remaining_ms(context, false) <= margin_ms:
            return None
        return (
            f"this node has not recovered the fees of an earlier challenge, so it leaves the false assertion on "
            f"segment {false.segment} until the last {margin_ms // 1_000} s of its window; somebody may be draining "
            f"0x{self._account.hex()}, which needs {loss} more fee units to challenge at once"
        )

    def _find_refusal(self, executed: ExecutedState, false: Assertion | None) -> str | None:
        """Return why the challenge of a false assertion is not in the log, unless it can still be on its way."""
        if false is None:
            return None
        upload = read_upload(executed.system.get, self._account)
        record = read_assertion(executed.system.get, self._rollup, false.segment)
        if record is None or (upload is not None and upload.is_complete):
            return None
        subject = f"the challenge of the false assertion on segment {false.segment}"
        if _is_too_expensive(executed):
            return f"{subject} waits for the price of uploads to fall to {MAX_CHALLENGE_PRICE}, and so does its window"
        if executed.height > max(record.height, self._waiting_height) + OVERDUE_HEIGHTS:
            return f"{subject} has not been ordered; check this node's peers and fee balance"
        return None

    def _is_due(self, assertion: Assertion) -> bool:
        if self._due_since[0] != assertion.segment:
            self._due_since = (assertion.segment, assertion.height)
            return True
        return assertion.height % ASSERTION_HEIGHTS == 0 and assertion.height >= self._due_since[1] + ASSERTION_HEIGHTS

    def _upload(self, executed: ExecutedState, content: UploadContent, announces: bool = False) -> None:
        """Split a challenge or an assertion into signed bundles, which `poll` then gossips.

        The bundles never expire, because this node may be far behind the block that will order them. They accept every
        price at which the window clock runs. A higher price is not worth paying, since it also stops the window.
        """
        account = self._account
        network_id = executed.amended_genesis.network_id
        make_legs = make_announced_legs if announces else make_upload_legs
        legs = enumerate(make_legs(content, account), executed.system.get_sequence(account, NONCE_KEY))
        bundles = [
            Bundle(
                network_id=network_id,
                payer=account,
                nonce_key=NONCE_KEY,
                sequence=sequence,
                valid_from=0,
                valid_until=U64_MAX,
                deps=(),
                legs=(leg,),
                max_price=MAX_CHALLENGE_PRICE,
            )
            for sequence, leg in legs
        ]
        self._parts = [SignedBundle(bundle, (self._signer.sign(bundle.signing_bytes),)) for bundle in bundles]
        self._announcement = self._parts[0] if announces else None
        self._next_publication = 0

    def poll(self, height: Height) -> list[PublishItems]:
        """Return the parts of the current upload that are due to be gossiped, each in a message of its own.

        `height` is the network's height, which may be above the executed one.
        """
        if not self._parts or height < self._next_publication:
            return []
        self._next_publication = height + RESEND_HEIGHTS
        # A node that lags would see its announcement too late, and the challenge matters more than its reward.
        if self._announcement is not None and height <= self._executed_height + RESEND_HEIGHTS:
            return [PublishItems((self._announcement.item_bytes,))]
        return [PublishItems((part.item_bytes,)) for part in self._parts]


def _find_unchecked(log: StepLog, progress: Progress) -> str | None:
    end = min(log.unchecked_end, progress.asserted)
    if end <= progress.final:
        return None
    return (
        f"this node has skipped blocks and could not check all open assertions up to segment {end - 1}; "
        "make sure that another watcher has, or sync this node again from an archive node"
    )


def _is_too_expensive(executed: ExecutedState) -> bool:
    return round_price(executed.meters.get_price(SYSTEM_NAMESPACE, Resource.UPLOADS)) > MAX_CHALLENGE_PRICE


def _get_remaining_ms(context: RollupContext, false: Assertion) -> int:
    record = read_assertion(context.system.get, false.rollup, false.segment)
    return 0 if record is None else record.end_ms - context.window_time_ms
