"""The rollups that may have work at the end of a block, so that idle ones need not be visited (A19, A33, W11).

This is only a cache. It starts with all rollups, loses each one that turns out to be idle, and regains it when a key of
its queue or of its steps is written. Visiting an idle rollup has no effect, so nodes need not agree on it.
"""

from __future__ import annotations

from sequencer.execution.atomicity.outcome import ExecutionConfig
from sequencer.protocol.items.assets import TRANSFER_PREFIX
from sequencer.protocol.security.records import PROGRESS_PREFIX, SEGMENT_PREFIX
from sequencer.protocol.state.journal import Journal

_PREFIXES = TRANSFER_PREFIX, PROGRESS_PREFIX, SEGMENT_PREFIX


class Agenda:
    """The destinations that may have queued transfers, and the rollups that may wait for time to pass."""

    def __init__(self, config: ExecutionConfig) -> None:
        self.destinations, self.secured = set(config.destinations), set(config.security.rollups)
        self.empty_block_times = {rollup: 0 for rollup in config.evm_rollups if rollup not in config.dormant_rollups}
        """For each embedded EVM rollup that seals empty blocks, a timestamp in seconds before which none is due."""

    def note_writes(self, system: Journal) -> None:
        """Add the rollups that the buffered writes concern. Call this before they are flushed."""
        for key in system.writes:
            if key.startswith(_PREFIXES):
                (self.destinations if key.startswith(TRANSFER_PREFIX) else self.secured).add(int(key.split("/")[1]))
