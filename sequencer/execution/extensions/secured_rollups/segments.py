"""Hash a secured rollup's steps into segments (W6)."""

from dataclasses import replace

from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.execution.transfers import queues
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.secured_bundle import is_escape
from sequencer.protocol.items.extensions.steps import L1_DESTINATION, MAX_SEGMENT_STEPS, Step, extend_chain
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.secured_rollups.payments import read_validity
from sequencer.protocol.secured_rollups.records import SIGNER_BYTES, Segment, make_segment_key, read_segment

SEGMENT_MS = 1_000
MAX_UNASSERTED_SEGMENTS = 1_024
"""This bounds the steps that a watcher must keep while nobody asserts them."""
MAX_UNPROVEN_STEPS = 1_024
"""A validity rollup with this many steps that are not final admits only escapes (Z8)."""
MAX_UNPROVEN_ESCAPES = 4_096
"""The most escapes that may await a proof. They are counted separately, so that no other step can take their room."""


def check_room(context: RollupContext, bundle: Bundle) -> Rejection | None:
    """Return a rejection if the rollup has no room for a bundle that has a leg on it or sends to it."""
    if context.rollup.has_validity_proofs:
        record = read_validity(context.system.get, context.rollup.id)
        count = record.steps - record.proven_steps
        limit = MAX_UNPROVEN_STEPS
        name = "steps"
        if is_escape(bundle, (context.rollup.id,)):
            count = context.progress.escapes
            limit = MAX_UNPROVEN_ESCAPES
            name = "escapes"
        detail = f"rollup {context.rollup.name} has {limit} {name} without a proof; run `sequencer prove`"
        if count < limit:
            return None
        return Rejection(Reason.PENDING_FULL, "item.body", detail)
    progress = context.progress
    if progress.closed - progress.asserted < MAX_UNASSERTED_SEGMENTS:
        return None
    detail = f"rollup {context.rollup.name} has {MAX_UNASSERTED_SEGMENTS} segments without an assertion; retry later"
    return Rejection(Reason.PENDING_FULL, "item.body", detail)


def has_room_for_release(context: RollupContext, waiting_deliveries: int) -> bool:
    """Return whether the rollup takes the delivery of a transfer that a secured rollup has released (Z8).

    Its source chooses when such transfers become final, and could release the proving work of many hours at once.
    """
    if not context.rollup.has_validity_proofs:
        return True
    record = read_validity(context.system.get, context.rollup.id)
    return record.steps - record.proven_steps + waiting_deliveries < MAX_UNPROVEN_STEPS // 2


def add_step(context: RollupContext, step: Step, signers: int) -> int:
    """Append a step and the bitmap of its certifying seats to the open segment, and return that segment's number."""
    progress = context.progress
    height, time_ms = context.block
    segment = read_segment(context.system.get, context.rollup.id, progress.closed)
    segment = segment or Segment(progress.closed_steps, height, time_ms, height, ZERO_DIGEST, b"")
    segment = replace(
        segment,
        last_height=height,
        chain=extend_chain(segment.chain, step.digest),
        signers=segment.signers + signers.to_bytes(SIGNER_BYTES),
    )
    if step.bundle and is_escape(step.bundle, (context.rollup.id,)):
        segment = replace(segment, escapes=segment.escapes + 1)
        context.set_progress(replace(progress, escapes=progress.escapes + 1))
    context.system.set(make_segment_key(context.rollup.id, progress.closed), encode(segment))
    if step.bundle and (destinations := [to for source, to in step.bundle.sends if source == context.rollup.id]):
        sender = encode_sender(step.bundle.id, destinations[0])  # A step with several sends is void.
        context.system.set(make_sender_key(context.rollup.id, segment.steps[-1]), sender)
        _count_send(context, segment.steps[-1], destinations[0])
    if len(segment.steps) == MAX_SEGMENT_STEPS:
        _close(context, segment)
    return progress.closed


def _count_send(context: RollupContext, step: int, destination: int) -> None:
    """Count a step's send towards the limit of its pair of rollups, unless the destination always empties its queue.

    Only a validity rollup leaves released transfers queued (Z8), and an unknown id may yet become one, or await its
    first roots (A53). Other sends are the users' way out, which a few cheap steps would close for a whole window if
    they counted too (W7).
    """
    has_balances = destination in context.destinations and destination != L1_DESTINATION
    if not has_balances or (
        destination in context.secured_kinds and context.secured_kinds[destination].has_validity_proofs
    ):
        context.system.set(_make_counted_key(context.rollup.id, step), destination.to_bytes(8))
        queues.count_step_send(context.system, context.rollup.id, destination, 1)


def stop_counting_send(context: RollupContext, step: int) -> None:
    """Stop counting a final step's send among the transfers in flight between its two rollups, if it was counted."""
    key = _make_counted_key(context.rollup.id, step)
    if isinstance(destination := context.system.get(key), bytes):
        context.system.set(key, None)
        queues.count_step_send(context.system, context.rollup.id, int.from_bytes(destination), -1)


def _make_counted_key(rollup: RollupId, step: int) -> str:
    return f"counted_send/{rollup}/{step}"


def close_if_due(context: RollupContext) -> bool:
    """Close the open segment at the end of a block, unless it is young or could not be asserted yet.

    Each assertion takes a few blocks, so segments that grow meanwhile let the executors catch up. The result says
    whether there was a segment that needed only to be old enough.
    """
    progress = context.progress
    segment = read_segment(context.system.get, context.rollup.id, progress.closed)
    is_next = progress.asserted == progress.closed or context.rollup.has_validity_proofs
    if segment and is_next and context.block.time_ms >= segment.opened_ms + SEGMENT_MS:
        _close(context, segment)
    return segment is not None and is_next


def _close(context: RollupContext, segment: Segment) -> None:
    progress = context.progress
    context.set_progress(replace(progress, closed=progress.closed + 1, closed_steps=segment.steps.stop))


def make_sender_key(rollup: RollupId, step: int) -> str:
    """Return the key that identifies the `send` of a step, until the step is final (W7)."""
    return f"sender/{rollup}/{step}"


def encode_sender(bundle_id: Digest, destination: int) -> bytes:
    """Encode the bundle id and the destination of a `send`, which are stored under `make_sender_key`."""
    return bundle_id + destination.to_bytes(8)
