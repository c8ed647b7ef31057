"""Apply the rules of secured rollups to one block."""

from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from functools import cached_property

from sequencer.execution.extensions.secured_rollups import assertions, bonds, fraud_proofs, segments, validity
from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.execution.extensions.secured_rollups.step_log import StepLog
from sequencer.execution.extensions.secured_rollups.uploads import Uploads
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.chain.kinds import Kind
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.attestation import (
    Assertion,
    ExecutorCertificate,
)
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.secured_bundle import read_part
from sequencer.protocol.items.extensions.steps import Step
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.items.stored_bundles import decode_stored
from sequencer.protocol.lazy_map import LazyMap
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Address, RollupId
from sequencer.protocol.secured_rollups.records import make_assertion_key
from sequencer.protocol.secured_rollups.uploads import (
    AccountAssertion,
    Announcement,
    Challenge,
    UploadContent,
    ValidityProof,
)
from sequencer.protocol.secured_rollups.window_clock import WINDOW_CLOCK_KEY, read_window_clock
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.extensions.ethereum.execution import Sliced
from sequencer.vm.extensions.secured_rollups import StepVM
from sequencer.vm.interface import BlockContext, VMFactory

MAX_FINALIZED_PER_BLOCK = 4
"""The number of a rollup's assertions that can become final in one block."""


@dataclass(frozen=True)
class SecurityConfig:
    """The part of the genesis that the rules of secured rollups need."""

    rollups: Mapping[RollupId, Rollup]
    """The secured rollups."""
    parameters: Parameters
    destinations: Container[RollupId]
    """Where transfers can go."""

    @cached_property
    def _secured_kinds(self) -> Mapping[RollupId, Kind]:
        return {rollup.id: rollup.supports for rollup in self.rollups.values()}

    def make_context(self, rollup: RollupId, system: Journal, block: BlockContext) -> RollupContext:
        return RollupContext(
            self.rollups[rollup], system, block, self.parameters, self.destinations, self._secured_kinds
        )


NO_SECURED_ROLLUPS = SecurityConfig({}, Parameters(), ())


class Supervisor:
    """Applies one block's steps, assertions, challenges and proofs to the secured rollups."""

    def __init__(
        self,
        config: SecurityConfig,
        block: BlockContext,
        system: Journal,
        vm_factories: Mapping[RollupId, VMFactory],
        logs: Mapping[RollupId, StepLog],
    ) -> None:
        """Prepare the secured rollups for a block. `logs` has the steps of the rollups that this node executes."""
        self.contexts = LazyMap(config.rollups, lambda rollup: config.make_context(rollup, system, block))
        self._uploads = Uploads(system, block, config.parameters.upload_deposit)
        self._vm_factories = vm_factories
        self._logs = logs
        self._system = system
        self._parameters = config.parameters

    def advance_window_clock(self, elapsed_ms: int, upload_price: int) -> None:
        """Advance the clock of the challenge windows, given the price of uploads after the parent block.

        Call this before the block's items.
        """
        previous = read_window_clock(self._system.get)
        clock = previous.advance(elapsed_ms, upload_price, self._parameters)
        if clock != previous:
            self._system.set(WINDOW_CLOCK_KEY, encode(clock))

    def check_assertion(self, assertion: Assertion) -> Rejection | None:
        """Return a rejection if a certificate of the assertion would have no effect."""
        if (context := self.contexts.get(assertion.rollup)) is None:
            return Rejection(Reason.STALE, "item.body.attestation.rollup", "is not an optimistic rollup")
        return assertions.check_assertion(context, assertion)

    def admit_certificate(self, certificate: ExecutorCertificate) -> Rejection | None:
        """Reject a secured rollup's certificate if too few signers are bonded, and otherwise record an assertion."""
        attestation = certificate.attestation
        seats = certificate.signers
        if (context := self.contexts.get(attestation.rollup)) is None:
            return None
        if rejection := bonds.check_signers(context, certificate):
            return rejection
        if isinstance(attestation, Assertion):
            self._admit_assertion(context, attestation, [context.rollup.seat_accounts[seat] for seat in seats])
        return None

    def _admit_assertion(self, context: RollupContext, assertion: Assertion, accounts: list[Address]) -> None:
        assertions.admit_assertion(context, assertion, accounts)
        if assertion.rollup in self._logs:
            self._logs[assertion.rollup].on_asserted(assertion)

    def add_step(self, rollup: RollupId, step: Step, signers: int) -> int:
        """Append a step and the bitmap of its certifying seats to a rollup, and return the number of its segment."""
        context = self.contexts[rollup]
        if context.rollup.has_validity_proofs:
            validity.record_payment(context, step, self._vm_factories[context.rollup.id])
        return segments.add_step(context, step, signers)

    def apply_part(self, bundle: Bundle) -> str | None:
        """Add a part of an upload, and return the reason for which its bundle aborts, if any.

        The last part also aborts if the upload ends at once without an effect.
        """
        account = bundle.payer
        size, offset, part = read_part(bundle)
        reason = self._uploads.add_part(account, size, offset, part)
        if reason is not None or offset + len(part) < size:
            return reason
        content = self._decode(account)
        place = self._uploads.take_place(account)
        match content:
            case None:
                self._uploads.settle(account, is_refunded=False)
                return "UPLOAD_MALFORMED"
            case Announcement():
                self._uploads.settle(account, is_refunded=True)
                self._uploads.announce(content.digest)
                return None
            case AccountAssertion():
                self._uploads.settle(account, is_refunded=True)
                return self._apply_account_assertion(account, content)
            case ValidityProof():
                if validity.is_current(self.contexts, content):
                    self._uploads.enqueue(account, place)
                    return None
            case Challenge():
                context = self.contexts.get(content.assertion.rollup)
                if context is not None and fraud_proofs.find_target(context, content):
                    position = self._uploads.enqueue(account, place)
                    assertions.hold(context, content.assertion.segment, position)
                    _count_challenges(context, 1)
                    return None
        self._uploads.settle(account, is_refunded=True)
        return "UPLOAD_STALE"

    def _apply_account_assertion(self, account: Address, content: AccountAssertion) -> str | None:
        """Admit an assertion that an account has uploaded, or return the reason for which its last part aborts."""
        context = self.contexts.get(content.assertion.rollup)
        if context is None or self.check_assertion(content.assertion):
            return "UPLOAD_STALE"
        if not assertions.may_assert(context, account):
            return "UPLOAD_NOT_ALLOWED"
        self._admit_assertion(context, content.assertion, [assertions.get_liable_account(context.rollup, account)])
        return None

    def _decode(self, account: Address) -> UploadContent | None:
        """Return the content of a complete upload, or None if it is malformed. A challenged step may be old (U8)."""
        try:
            content: UploadContent = decode_stored(self._uploads.read(account), UploadContent, "upload")
        except DecodeError:
            return None
        return content

    def end_block(self, busy: set[RollupId]) -> Sliced[None]:
        """Verify one upload, and then finalize and close segments. This follows the block's items and timeouts.

        `busy` includes each rollup whose segment or assertion waits for time to pass, and loses the others.
        """
        yield from self._uploads.expire()
        yield from self._verify_next()
        for rollup in sorted(busy):
            context = self.contexts[rollup]
            for _ in range(MAX_FINALIZED_PER_BLOCK):
                if not assertions.finalize_next(context, self._uploads.queue_head):
                    break
                yield None
            may_close = segments.close_if_due(context)
            if rollup in self._logs:
                self._logs[rollup].check_fraud_stands(context.system.get)
                self._logs[rollup].discard(context.progress.final)
            elif not may_close and not context.system.get(make_assertion_key(rollup, context.progress.final)):
                busy.remove(rollup)

    def _verify_next(self) -> Sliced[None]:
        """Verify the first queued upload that no earlier one has made stale."""
        while (account := self._uploads.dequeue()) is not None:
            content = self._decode(account)
            match content:
                case Challenge():
                    context = self.contexts[content.assertion.rollup]
                    _count_challenges(context, -1)
                    if fraud_proofs.find_target(context, content) is not None:
                        yield from self._verify_challenge(context, account, content)
                        return
                case ValidityProof():
                    if validity.is_current(self.contexts, content):
                        is_valid = yield from validity.decide_proof(self.contexts, content, account)
                        self._uploads.settle(account, is_refunded=is_valid)
                        return
                case AccountAssertion() | Announcement() | None:
                    pass  # These end with their last part, and are never queued.
            self._uploads.settle(account, is_refunded=True)
            yield None

    def _verify_challenge(self, context: RollupContext, account: Address, challenge: Challenge) -> Sliced[None]:
        vm = self._vm_factories[context.rollup.id](StateTree())
        assert isinstance(vm, StepVM)
        is_fraud = yield from fraud_proofs.decide_challenge(context, challenge, account, vm)
        self._uploads.settle(account, is_refunded=is_fraud)
        if is_fraud and context.progress.queued_challenges:
            yield from self._cancel_stale_challenges(context)

    def _cancel_stale_challenges(self, context: RollupContext) -> Sliced[None]:
        """Refund the queued challenges whose assertions are gone.

        An account has only one upload, so a long queue could otherwise keep a watcher from challenging the next lie.
        """
        for position, account in self._uploads.iterate_queued():
            content = self._decode(account)
            if (
                isinstance(content, Challenge)
                and content.assertion.rollup == context.rollup.id
                and fraud_proofs.find_target(context, content) is None
            ):
                self._uploads.cancel(position, account)
                _count_challenges(context, -1)
            yield None


def _count_challenges(context: RollupContext, change: int) -> None:
    progress = context.progress
    context.set_progress(replace(progress, queued_challenges=progress.queued_challenges + change))
