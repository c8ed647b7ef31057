"""Read the state that release 0.3.0 exports, and convert it in the first block afterwards (U4).

In protocol version 18, a registered rollup paid rent, and became *dormant* if it did not. Its system state can have two
keys that no later version writes:

    rollup/<id>/paid      the time until which the rent was paid
    rollup/<id>/dormant   the reduced quota of an embedded rollup, or the `ExecutionEntry` of an external one

Delete this module once `OLDEST_PREDECESSOR_VERSION` rises above 18.
"""

from __future__ import annotations

from sequencer.execution.directory import capacity
from sequencer.execution.directory.operations import list_rollup_ids, read_listing
from sequencer.execution.engine.stored_size import read_stored_size
from sequencer.protocol.chain.directory import make_listing_key
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.primitives import ReadState, RollupId
from sequencer.protocol.state.journal import Journal

_DORMANT_WEIGHT = 32
"""Each byte of a dormant rollup counted this often when a snapshot chose the states of which it has only the root."""


def read_detached_entry(read: ReadState, rollup: RollupId) -> ExecutionEntry | None:
    """Return the certified roots of an external rollup that version 18 had moved from the exec root to its state."""
    data = read(_make_dormant_key(rollup))
    if not isinstance(data, bytes):
        return None
    return decode(data, ExecutionEntry, "entry")


def read_snapshot_size(read: ReadState, namespace: RollupId) -> int:
    """Return the size by which the author of a snapshot has decided whether it includes the namespace's entries."""
    weight = _DORMANT_WEIGHT if read(_make_dormant_key(namespace)) else 1
    return weight * read_stored_size(read, namespace)


def convert_registrations(system: Journal, amended_genesis: Genesis) -> None:
    """Give every registered rollup its full capacity for good. This changes nothing in a state of a later version."""
    requests = []
    for rollup in list_rollup_ids(system.get, amended_genesis):
        listing = read_listing(system.get, rollup)
        if listing is not None:
            requests.append(listing.request)
            system.set(f"{make_listing_key(rollup)}/paid", None)
            system.set(_make_dormant_key(rollup), None)
    capacity.recount(system, requests)


def _make_dormant_key(rollup: RollupId) -> str:
    return f"{make_listing_key(rollup)}/dormant"
