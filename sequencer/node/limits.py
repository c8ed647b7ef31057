"""Let a test lower the sizes of one node's queues, caches and files, as FoundationDB's simulation does with its knobs.

A small network never fills a queue or a file, so it would not run the code that waits, evicts, splits or rotates. The
limits are no settings. Only `NodeHooks.limits` replaces them.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from types import MappingProxyType
from typing import Literal, TypeAlias

LimitName: TypeAlias = Literal[
    "archive_queued_heights",
    "archive_rows_per_insert",
    "block_file_bytes",
    "chunk_signatures",
    "database_records_per_write",
    "entries_per_event",
    "gossip_entries",
    "index_queued_frames",
    "index_run_rows",
    "inline_signatures",
    "inline_state_bytes",
    "loaded_bytes",
    "open_files",
    "pending_effects",
    "queued_events",
    "recent_leaves",
    "replayed_items",
    "seen_votes",
    "state_cache_bytes",
    "turn_events",
    "vote_log_records",
    "withheld_entries",
    "work_per_slice",
]
Limits: TypeAlias = Mapping[LimitName, int]

_replaced: ContextVar[Limits] = ContextVar("limits", default=MappingProxyType({}))


def get_limit(name: LimitName, default: int) -> int:
    """Return the value that a test has given a limit of the calling node, or else `default`."""
    return _replaced.get().get(name, default)


@contextmanager
def replace_limits(limits: Limits) -> Iterator[None]:
    """Apply limits to the calling task, and to the tasks and worker jobs that it starts within the context."""
    token = _replaced.set(limits)
    try:
        yield
    finally:
        _replaced.reset(token)
