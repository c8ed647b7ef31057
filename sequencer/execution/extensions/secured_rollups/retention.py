"""How much history a node keeps so that watchers can catch up without skipping an assertion (W13)."""

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.primitives import ReadState
from sequencer.protocol.secured_rollups.records import read_progress, read_segment


def compute_watcher_retention_ms(amended_genesis: Genesis, read: ReadState, time_ms: int) -> int:
    """Return the age of the oldest block to keep, in the system state of the block with this timestamp.

    The history reaches back one window before the oldest step that is not final. It therefore grows for as long as the
    window clock is stopped.
    """
    retention_ms = 0
    for rollup in amended_genesis.rollups:
        if not rollup.is_optimistic:
            continue
        progress = read_progress(read, rollup.id)
        oldest = read_segment(read, rollup.id, progress.final)
        age_ms = 0 if oldest is None else time_ms - oldest.opened_ms
        retention_ms = max(retention_ms, age_ms + amended_genesis.parameters.challenge_ms)
    return retention_ms
