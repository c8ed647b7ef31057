"""A leader that censors one validator's lane (its chain of batches).

A block's cut names the last ordered batch of every lane. This leader never advances the victim's entry (P2). Sometimes
it rewinds the entry or advances it too far instead, which makes the proposal provably invalid (V5, X7).
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.primitives import Tip
from sequencer.testing.byzantine.behaviour import RewritingLeader

INVALID_CUT_SHARE = 0.15
"""The probability of proposing an invalid cut."""


class CensoringLeader(RewritingLeader):
    """Censors the same random peer for a whole epoch."""

    name = "censoring_leader"

    def on_epoch(self) -> None:
        super().on_epoch()
        self._victim = self.committee.indices[self.rng.choice(self.peers)]

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        if parent is None:
            return header
        parent_tip = parent.cut[self._victim]
        tip = parent_tip
        if self.rng.random() < INVALID_CUT_SHARE:
            excessive_advance = self.node.config.genesis.parameters.max_lane_advance + 1
            position = self.rng.choice((max(0, parent_tip.position - 1), parent_tip.position + excessive_advance))
            tip = Tip(position, self.draw_digest())
        return replace(header, cut=(*header.cut[: self._victim], tip, *header.cut[self._victim + 1 :]))
