"""A leader that misplaces the end of an epoch or extends the epoch past it, which peers must reject (E3, E4).

The closing block is the last of its epoch that is executed. Its descendants are suffix blocks, which order no batches.
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.chain.block import FLAG_CLOSING, FLAG_SUFFIX, BlockHeader
from sequencer.protocol.host.effects import Effect, PersistBatch
from sequencer.protocol.primitives import Tip, ValidatorIndex
from sequencer.testing.byzantine.behaviour import RewritingLeader

EARLY_FLAG_SHARE = 0.2
"""The probability of flagging an ordinary block."""


class BoundaryLeader(RewritingLeader):
    """Sets flags too early, omits them, or adds batches to a suffix block."""

    name = "boundary_leader"
    needs_epochs = True

    def on_epoch(self) -> None:
        super().on_epoch()
        self._tips: dict[ValidatorIndex, Tip] = {}

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, PersistBatch) and effect.batch.header.epoch == self.committee.epoch:
            self._tips[effect.batch.header.lane] = Tip(effect.batch.header.position, effect.batch.digest)
        return super().on_effect(effect)

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        if not header.flags and self.rng.random() >= EARLY_FLAG_SHARE:
            return header
        cut = tuple(max(tip, self._tips.get(lane, tip)) for lane, tip in enumerate(header.cut))
        if header.is_suffix and cut != header.cut:
            return replace(header, cut=cut)
        choices = [
            flags for flags in (0, FLAG_CLOSING, FLAG_SUFFIX, FLAG_CLOSING | FLAG_SUFFIX) if flags != header.flags
        ]
        return replace(header, flags=self.rng.choice(choices))
