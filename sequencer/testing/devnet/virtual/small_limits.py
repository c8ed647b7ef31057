"""Draw small limits for a run of a node, so that a light load fills its queues, caches and files."""

import random

from sequencer.node.limits import LimitName, Limits
from sequencer.node.runtime.effect_queue import MAX_DEFERRED_BATCHES

INLINE_STATE_BYTES = 384 << 10
"""The size above which a state is in the database. All nodes need the same, because it defines their snapshots."""
PENDING_EFFECTS = MAX_DEFERRED_BATCHES + 1
"""A stalled disk soon pauses any replica with this limit. Deferred batches alone would pause one with less for good."""
SMALL_LIMITS: dict[LimitName, tuple[int, ...]] = {
    "archive_queued_heights": (2,),
    "archive_rows_per_insert": (1, 3),
    "block_file_bytes": (64 << 10, 256 << 10),
    "chunk_signatures": (1, 3),
    "database_records_per_write": (1, 8),
    "entries_per_event": (1, 2),
    "gossip_entries": (2, 3),
    "index_queued_frames": (4, 16),
    "index_run_rows": (8, 64),
    "inline_signatures": (1,),
    "loaded_bytes": (1 << 10, 8 << 10),
    "open_files": (1, 2),
    "queued_events": (2, 4, 8),
    "recent_leaves": (8, 64),
    "replayed_items": (1, 2),
    "seen_votes": (1, 8),
    "state_cache_bytes": (16 << 10, 256 << 10),
    "turn_events": (1, 4),
    "vote_log_records": (32, 128),
    "withheld_entries": (1, 8),
    "work_per_slice": (1, 4),
}
"""The choices for each limit that may differ between nodes."""
SMALL_SHARE = 0.5
"""The probability that a limit is small. One that always was could hide a bug behind it, such as a missing sync."""


def draw_limits(generator: random.Random) -> Limits:
    """Return small values for a random subset of the limits."""
    limits: dict[LimitName, int] = {"inline_state_bytes": INLINE_STATE_BYTES, "pending_effects": PENDING_EFFECTS}
    for name, choices in SMALL_LIMITS.items():
        if generator.random() < SMALL_SHARE:
            limits[name] = generator.choice(choices)
    return limits
