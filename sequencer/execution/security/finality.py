"""Apply the effects of a segment that has become final (W7).

voids/<rollup>/<count mod 16384>   the item id and the last height of the segment of each recent void step
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.execution.messaging.exports import release_export
from sequencer.execution.security import bonds
from sequencer.execution.security.context import RollupContext
from sequencer.protocol.codec import decode
from sequencer.protocol.items.steps import StepResult, Void
from sequencer.protocol.primitives import Digest, Height
from sequencer.protocol.security.records import Progress, make_effect_key, make_segment_key, make_void_key

VOID_SLOTS = 16_384
"""The number of a rollup's void steps that the state remembers. An escape can be made void for a small fee."""


def finalize_segment(context: RollupContext, root: Digest) -> None:
    """Make the oldest segment final with this state root. Its `effect/` entries are taken to be true."""
    system, rollup, progress = context.system, context.rollup, context.progress
    segment = context.get_segment(progress.final)
    for step in segment.steps:
        if not isinstance(effect := system.get(key := make_effect_key(rollup.id, step)), bytes):
            continue
        system.set(key, None)
        progress = replace(progress, effects=progress.effects - 1)
        result: StepResult = decode(effect, StepResult, key)
        if isinstance(result, Void):
            # Slashing any earlier would let a false root frame the signers of a correct YES.
            # mutant: false_yes_unpunished
            bonds.slash(context, [rollup.seat_accounts[seat] for seat in segment.iterate_signers(step)], "W7", None)
            progress = _mark_void(context, progress, result.item_id, segment.last_height)
        elif result.export is not None:
            release_export(system, rollup.id, result.export, context.destinations)
    system.set(make_segment_key(rollup.id, progress.final), None)
    context.set_progress(replace(progress, final=progress.final + 1, final_root=root))


def _mark_void(context: RollupContext, progress: Progress, item_id: Digest, height: Height) -> Progress:
    system, rollup = context.system, context.rollup.id
    slot = f"voids/{rollup}/{progress.voids % VOID_SLOTS}"
    if isinstance(oldest := system.get(slot), bytes):
        system.set(make_void_key(rollup, oldest[:32]), None)
        progress = replace(progress, forgotten_height=int.from_bytes(oldest[32:]))
    system.set(slot, item_id + height.to_bytes(8))
    system.set(make_void_key(rollup, item_id), 1)
    return replace(progress, voids=progress.voids + 1)
