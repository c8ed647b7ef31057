"""Apply the effects of a segment that has become final (W7).

voids/<rollup>/<count mod 16384>   the item id and the last height of the segment of each recent void step
"""

from collections.abc import Sequence
from dataclasses import replace

from sequencer.execution.extensions.secured_rollups import bonds, rewards
from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.execution.extensions.secured_rollups.segments import encode_sender, make_sender_key, stop_counting_send
from sequencer.execution.transfers import queues, reserves
from sequencer.protocol.codec import decode
from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.extensions.steps import L1_DESTINATION, MIN_WITHDRAWAL_GWEI, StepResult, Void
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import Address, Digest, Height, StateValue
from sequencer.protocol.secured_rollups.records import Progress, make_effect_key, make_segment_key, make_void_key

VOID_SLOTS = 16_384
"""The number of a rollup's void steps that the state remembers. An escape can be made void for a small fee."""


def finalize_segment(context: RollupContext, root: Digest, accounts: Sequence[Address]) -> None:
    """Make the oldest segment final with this state root, and pay `accounts`. Its effects are taken to be true."""
    system = context.system
    rollup = context.rollup
    progress = context.progress
    segment = context.get_segment(progress.final)
    for step in segment.steps:
        if sender := system.get(key := make_sender_key(rollup.id, step)):
            stop_counting_send(context, step)
            system.set(key, None)
        if not isinstance(effect := system.get(key := make_effect_key(rollup.id, step)), bytes):
            continue
        system.set(key, None)
        result: StepResult = decode(effect, StepResult, key)
        if isinstance(result, Void):
            # Slashing any earlier would let a false root frame the signers of a correct YES.
            bonds.slash(context, [rollup.seat_accounts[seat] for seat in segment.iterate_signers(step)], "W7", None)
            progress = _mark_void(context, progress, result.item_id, segment.last_height)
        elif result.transfer is not None:
            _release(context, result.transfer, sender)
    rewards.pay(context, segment, accounts)
    system.set(make_segment_key(rollup.id, progress.final), None)
    escapes = progress.escapes - segment.escapes
    context.set_progress(replace(progress, final=progress.final + 1, final_root=root, escapes=escapes))


def _release(context: RollupContext, transfer: Transfer, sender: StateValue | None) -> None:
    """Move a step's transfer out of the rollup's reserve, or drop it if it cannot be a true one.

    A false transfer gets here only if nobody has challenged it. It must still not create assets, repeat an id or avoid
    a price, so it has to match `sender`, which names the step's bundle and the destination that it has paid for.
    """
    system = context.system
    reserve_key = reserves.make_reserve_key(transfer.source, transfer.asset)
    if transfer.source != context.rollup.id or transfer.destination not in context.destinations:
        return
    if transfer.amount > system.get_amount(reserve_key):
        return
    if transfer.destination != L1_DESTINATION:
        if encode_sender(transfer.bundle_id, transfer.destination) == sender:
            queues.push(system, transfer)
    elif transfer.asset == ETHER and transfer.amount >= MIN_WITHDRAWAL_GWEI and any(payee := transfer.to[-20:]):
        system.add(reserve_key, -transfer.amount)
        reserves.record_withdrawal(system, payee, transfer.amount)


def _mark_void(context: RollupContext, progress: Progress, item_id: Digest, height: Height) -> Progress:
    system = context.system
    rollup = context.rollup.id
    slot = f"voids/{rollup}/{progress.voids % VOID_SLOTS}"
    if isinstance(oldest := system.get(slot), bytes):
        system.set(make_void_key(rollup, oldest[:32]), None)
        progress = replace(progress, forgotten_height=int.from_bytes(oldest[32:]))
    system.set(slot, item_id + height.to_bytes(8))
    system.set(make_void_key(rollup, item_id), 1)
    return replace(progress, voids=progress.voids + 1)
