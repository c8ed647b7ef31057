"""The handler of `seq_getSecurity`, and the part of a receipt that tells whether its steps are final."""

from collections.abc import Iterator
from typing import Literal

from sequencer.api import methods
from sequencer.api.methods import NoParams
from sequencer.api.secured_rollups import MAX_LISTED_WINDOWS, SecurityInfo, WindowClockInfo, WindowInfo
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.engine.secured_queries import lacks_bond
from sequencer.node.rpc.backend import RpcBackend, UnavailableError
from sequencer.node.rpc.dispatch import CallContext, handles
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.codec import decode_own
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.pricing import Resource, round_price
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.results.proofs import Receipt
from sequencer.protocol.secured_rollups import records
from sequencer.protocol.secured_rollups.records import StepStatus
from sequencer.protocol.secured_rollups.window_clock import MAX_CHALLENGE_PRICE, read_window_clock


@handles(methods.GET_SECURITY)
async def get_security(call: CallContext, _: NoParams) -> list[SecurityInfo]:
    """Return the progress of each secured rollup."""
    amended_genesis = call.backend.amended_genesis
    state = call.backend.get_executed_state()
    return [_describe(rollup, state) for rollup in amended_genesis.rollups if rollup.is_secured]


def _describe(rollup: Rollup, state: ExecutedState) -> SecurityInfo:
    read = state.system.get
    progress = records.read_progress(read, rollup.id)
    final_height = records.read_final_height(read, rollup.id, state.height)
    oldest = records.read_segment(read, rollup.id, progress.final)
    newest = records.read_segment(read, rollup.id, progress.closed) or records.read_segment(
        read, rollup.id, progress.closed - 1
    )
    return SecurityInfo(
        name=rollup.name,
        security=rollup.security,
        provisional_height=newest.last_height if newest else final_height,
        final_height=final_height,
        final_root=progress.final_root,
        provisional_steps=newest.steps.stop - oldest.first_step if oldest and newest else 0,
        final_steps=oldest.first_step if oldest else progress.closed_steps,
        void_steps=progress.voids,
        unasserted_segments=progress.closed - progress.asserted,
        open_windows=progress.asserted - progress.final,
        windows=tuple(_list_windows(state, rollup, range(progress.final, progress.asserted))),
        window_clock=describe_window_clock(state),
        queued_challenges=progress.queued_challenges,
        proven_frauds=progress.frauds,
        unbonded_seats=tuple(
            executor.name for seat, executor in enumerate(rollup.executors) if lacks_bond(state, rollup.id, seat)
        ),
    )


def describe_window_clock(state: ExecutedState) -> WindowClockInfo:
    """Return whether challenge windows advance after the latest block, and why not."""
    clock = read_window_clock(state.system.get)
    price = round_price(state.meters.get_price(SYSTEM_NAMESPACE, Resource.UPLOADS))
    clock_state: Literal["running", "expensive", "cooldown"] = "running"
    if price > MAX_CHALLENGE_PRICE:
        clock_state = "expensive"
    elif clock.is_stopped:
        clock_state = "cooldown"
    return WindowClockInfo(
        state=clock_state,
        delay_ms=clock.delay_ms,
        upload_price=price,
        max_upload_price=MAX_CHALLENGE_PRICE,
    )


def _list_windows(state: ExecutedState, rollup: Rollup, numbers: range) -> Iterator[WindowInfo]:
    read = state.system.get
    now_ms = read_window_clock(read).get_time(state.time_ms)
    for number in numbers[:MAX_LISTED_WINDOWS]:
        segment = records.read_segment(read, rollup.id, number)
        record = records.read_assertion(read, rollup.id, number)
        if segment is not None and record is not None:
            yield WindowInfo(number, len(segment.steps), record.height, max(0, record.end_ms - now_ms), record.accounts)


async def describe_steps(backend: RpcBackend, proof: bytes | None) -> dict[str, StepStatus | None]:
    """Return the status of a committed item on each secured rollup where it is a step, given its encoded receipt.

    The result is empty without a receipt, or if the item has not committed. Raise `UnavailableError` if its outcome has
    just been pruned.
    """
    amended_genesis = backend.amended_genesis
    if proof is None or not amended_genesis.item_rules.secured_kinds:
        return {}
    receipt = decode_own(proof, Receipt)
    read = backend.get_executed_state().system.get
    if receipt.outcome.status is not Status.COMMIT:
        return {}
    height = receipt.chain.commitments[receipt.decided_after].height
    rollups = [leg.inclusion.namespace for leg in receipt.legs]
    if receipt.envelope is None:
        if (decision := (await backend.get_bundle_trace(receipt.outcome.bundle_id)).decision) is None:
            raise UnavailableError("the node has just pruned this outcome; ask another node")
        rollups = [verdict.rollup for verdict in decision.verdicts]
    return {
        rollup.name: records.read_step_status(read, rollup.id, receipt.outcome.bundle_id, height)
        for rollup in amended_genesis.rollups
        if rollup.is_secured and rollup.id in rollups
    }
