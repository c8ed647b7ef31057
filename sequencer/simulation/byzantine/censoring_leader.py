"""Replace P2, the highest tips make the cut: the leader leaves a lane out, rolls it back, or jumps. # B18 B19 X7"""

from __future__ import annotations

from dataclasses import replace

from sequencer.simulation.byzantine.behaviour import RewritingLeader
from sequencer.types.block import BlockHeader
from sequencer.types.primitives import Tip

ROLL_BACK_SHARE = 0.15
"""Chance of a cut that breaks V5, instead of one that only leaves the victim out."""


class CensoringLeader(RewritingLeader):
    """One lane is its victim for the whole run."""

    name = "censoring_leader"

    def start(self) -> None:
        """Choose the victim."""
        super().start()
        self._victim = self.rng.choice(self.peers)

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        """Return the same block with another cut."""
        if parent is None:
            return header
        before = parent.cut[self._victim]
        tip = before
        if self.rng.random() < ROLL_BACK_SHARE:
            leap = self.node.config.genesis.parameters.max_lane_advance + 1
            position = self.rng.choice((max(0, before.position - 1), before.position + leap))
            tip = Tip(position, self.draw_digest())
        return replace(header, cut=(*header.cut[: self._victim], tip, *header.cut[self._victim + 1 :]))
