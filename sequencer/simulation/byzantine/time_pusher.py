"""Replace P5, the block's time is the leader's clock: it runs ahead, within the limit and beyond, or stands. # B17"""

from __future__ import annotations

from dataclasses import replace

from sequencer.simulation.byzantine.behaviour import RewritingLeader
from sequencer.types.block import BlockHeader


class TimePusher(RewritingLeader):
    """Pushes the chain's clock to its limits."""

    name = "time_pusher"

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        """Return the same block at another time."""
        limit_ms = self.now.wall_ms + self.node.config.genesis.parameters.max_clock_drift_ms
        parent_ms = header.time_ms - 1 if parent is None else parent.time_ms
        choices = (limit_ms, limit_ms + self.rng.randint(1, 2_000), parent_ms + 1, parent_ms)
        return replace(header, time_ms=self.rng.choice(choices))
