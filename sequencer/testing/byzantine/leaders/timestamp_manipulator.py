"""A leader that proposes timestamps on both sides of the valid range.

A timestamp must be later than the parent's and at most the allowed clock drift ahead of the voter's clock (V7).
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.chain.block import BlockHeader
from sequencer.testing.byzantine.behaviour import RewritingLeader


class TimestampManipulator(RewritingLeader):
    """Chooses the earliest or latest valid timestamp, or an invalid one beyond either limit."""

    name = "timestamp_manipulator"

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        limit_ms = self.now.wall_ms + self.node.config.genesis.parameters.max_clock_drift_ms
        parent_ms = header.time_ms - 1 if parent is None else parent.time_ms
        choices = (limit_ms, limit_ms + self.rng.randint(1, 2_000), parent_ms + 1, parent_ms)
        return replace(header, time_ms=self.rng.choice(choices))
