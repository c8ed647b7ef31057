"""Admit, drop and finalize the assertions of an optimistic rollup (W10, W11)."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer.execution.extensions.secured_rollups import bonds
from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.execution.extensions.secured_rollups.finality import finalize_segment
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.codec import encode
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.extensions.steps import StepResult, Void
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Address
from sequencer.protocol.secured_rollups.records import (
    AssertionRecord,
    make_assertion_key,
    make_effect_key,
    read_assertion,
)
from sequencer.vm.extensions.ethereum.execution import Sliced

MAX_EXCLUSIVE_MS = 60_000
"""Executors alone may assert a segment for this long, or for one window if that is shorter."""


def check_assertion(context: RollupContext, assertion: Assertion) -> Rejection | None:
    """Return a rejection unless the assertion is on the next segment and continues its predecessor."""
    progress = context.progress
    path = "item.body.attestation"
    if not context.rollup.is_optimistic:
        return Rejection(Reason.STALE, f"{path}.rollup", "is not an optimistic rollup")
    if not assertion.segment == progress.asserted < progress.closed:
        return Rejection(Reason.STALE, f"{path}.segment", "is not the first closed segment without an assertion")
    if assertion.start_root != progress.asserted_root:
        return Rejection(Reason.STALE, f"{path}.start_root", "is not the last root of the preceding assertion")
    if len(assertion.results) != len(context.get_segment(assertion.segment).steps):
        return Rejection(Reason.STALE, f"{path}.results", "must have one element for each step of the segment")
    return None


def get_liable_account(rollup: Rollup, uploader: Address) -> Address:
    """Return the account whose bond backs an uploaded assertion. The key of a seat acts for the seat's account."""
    keys = rollup.executor_set.public_keys
    if uploader in keys:
        return rollup.seat_accounts[keys.index(uploader)]
    return uploader


def may_assert(context: RollupContext, uploader: Address) -> bool:
    """Return whether an account may assert the next segment, which must be closed, without the executors."""
    read = context.system.get
    rollup = context.rollup
    parameters = context.parameters
    age_ms = context.block.time_ms - context.get_segment(context.progress.asserted).opened_ms
    is_overdue = age_ms >= min(parameters.challenge_ms, MAX_EXCLUSIVE_MS)
    has_executors = bonds.has_bonded_threshold(read, rollup, range(len(rollup.executors)), parameters)
    return bonds.is_bonded(read, get_liable_account(rollup, uploader), parameters) and (is_overdue or not has_executors)


def admit_assertion(context: RollupContext, assertion: Assertion, accounts: Sequence[Address]) -> None:
    """Start the challenge window of an assertion that has passed `check_assertion`. `accounts` become liable for it."""
    system = context.system
    rollup = context.rollup.id
    progress = context.progress
    end_root = assertion.get_root(len(assertion.results))
    for step, result in zip(context.get_segment(assertion.segment).steps, assertion.results, strict=True):
        if _has_effect(result):
            system.set(make_effect_key(rollup, step), encode(result))
    end_ms = context.window_time_ms + context.parameters.challenge_ms
    record = AssertionRecord(assertion.digest, context.block.height, end_ms, end_root, tuple(accounts))
    system.set(make_assertion_key(rollup, assertion.segment), encode(record))
    context.set_progress(replace(progress, asserted=progress.asserted + 1, asserted_root=end_root))
    bonds.make_liable(context, accounts, bonds.ASSERTION_LIABILITY_HEIGHTS)


def drop_assertions(context: RollupContext, false: Assertion) -> Sliced[None]:
    """Remove a false assertion and all later ones. Their segments remain, and are asserted again."""
    system = context.system
    rollup = context.rollup.id
    progress = context.progress
    for number in range(false.segment, progress.asserted):
        system.set(make_assertion_key(rollup, number), None)
        for step in context.get_segment(number).steps:
            if system.get(key := make_effect_key(rollup, step)) is not None:
                system.set(key, None)
        yield None
    progress = replace(progress, asserted=false.segment, asserted_root=false.start_root)
    context.set_progress(replace(progress, frauds=progress.frauds + 1))


def hold(context: RollupContext, segment: int, position: int) -> None:
    """Keep an assertion from becoming final until the challenge at this position of the queue is verified.

    This does nothing once the challenge window has ended.
    """
    record = read_assertion(context.system.get, context.rollup.id, segment)
    if record is not None and _is_in_window(context, record):
        record = replace(record, held_until=max(record.held_until, position + 1))
        context.system.set(make_assertion_key(context.rollup.id, segment), encode(record))


def _is_in_window(context: RollupContext, record: AssertionRecord) -> bool:
    return context.window_time_ms < record.end_ms


def finalize_next(context: RollupContext, queue_head: int) -> bool:
    """Finalize the oldest assertion if its challenge window is over and no challenge waits. Return whether it has."""
    progress = context.progress
    record = read_assertion(context.system.get, context.rollup.id, progress.final)
    if record is None or queue_head < record.held_until:
        return False
    if _is_in_window(context, record):
        return False
    context.system.set(make_assertion_key(context.rollup.id, progress.final), None)
    finalize_segment(context, record.end_root, record.accounts)
    return True


def _has_effect(result: StepResult) -> bool:
    return isinstance(result, Void) or result.transfer is not None
