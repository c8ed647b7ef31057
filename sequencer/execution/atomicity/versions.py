"""The versions of an external rollup's keys, which early verdicts assume (A49e, A9f).

An executor signs an *early verdict* before the bundle is ordered, so that one block can order and decide it. The
verdict assumes a *version*, which is the last height at which one of the bundle's keys may have changed.

For example, Bob's balance on `gamma` was last written at height 7. An executor at height 20 hears of Bob's swap, runs
its leg, and signs "YES at version 7". Block 22 orders the swap and that certificate. If the version is still 7, the
leg would read the same values at its position, so the verdict counts. Otherwise the swap waits for an ordinary verdict.

Keys share 1,024 buckets, so that a rollup's versions have a fixed size. A collision only costs a bundle that block.
"""

from sequencer.execution.atomicity.pending_item import Access
from sequencer.protocol.chain.kinds import Kind
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.items.attestation import make_changed_key
from sequencer.protocol.items.bundle import AccessMode
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.protocol.state.journal import Journal

ROWS = 32
COLUMNS = 32
"""The buckets form a table, of which each row is one system key."""
CONTINUED_KEY = "written/all"
"""Holds the first height of the latest continuation, at which every key of every rollup counts as written."""
MAX_EARLY_WORK = 16
"""Executors run no larger bundle early, because nobody has paid for it yet (A14q)."""

_HEIGHT_BYTES = 8
_EMPTY_ROW = bytes(_HEIGHT_BYTES * COLUMNS)


def has_versions(kind: Kind) -> bool:
    """Return whether a kind of rollup takes early verdicts: it is external and attested, and runs operations."""
    return kind.is_external and kind.has_operations and not kind.is_secured


def record_change(system: Journal, rollup: RollupId, kind: Kind, access: Access, height: Height) -> None:
    """Record that an item with these keys has changed an external rollup, and raise the versions of those it writes."""
    system.set(make_changed_key(rollup), height)
    if not has_versions(kind):
        return
    if access is None:
        system.set(_make_key(rollup, "all"), height)
        return
    for key, mode in access.items():
        if mode is AccessMode.WRITE:
            row_key, row, column = _read_bucket(system, rollup, key)
            system.set(row_key, row[: column.start] + height.to_bytes(_HEIGHT_BYTES) + row[column.stop :])


def record_continuation(system: Journal, height: Height) -> None:
    """Raise all versions, because neither an earlier protocol version nor a lost history has recorded its writes."""
    system.set(CONTINUED_KEY, height)


def compute_early_assumption(system: Journal, rollup: RollupId, access: Access) -> Digest:
    """Return the assumption of an early verdict on a bundle with these keys, at their current version."""
    version = system.get_amount(CONTINUED_KEY)
    if access is None:
        version = max(version, system.get_amount(make_changed_key(rollup)))
    else:
        version = max(version, system.get_amount(_make_key(rollup, "all")))
        for key in access:
            _, row, column = _read_bucket(system, rollup, key)
            version = max(version, int.from_bytes(row[column]))
    return hash_tagged(Tag.VERSION, version.to_bytes(_HEIGHT_BYTES))


def _read_bucket(system: Journal, rollup: RollupId, key: str) -> tuple[str, bytes, slice]:
    """Return the system key and the value of the row with a key's bucket, and the bucket's place in that value."""
    digest = hash_tagged(Tag.STATE_KEY, key.encode())
    row_key = _make_key(rollup, digest[0] % ROWS)
    row = system.get(row_key)
    start = _HEIGHT_BYTES * (digest[1] % COLUMNS)
    return row_key, row if isinstance(row, bytes) else _EMPTY_ROW, slice(start, start + _HEIGHT_BYTES)


def _make_key(rollup: RollupId, row: int | str) -> str:
    return f"written/{rollup}/{row}"
