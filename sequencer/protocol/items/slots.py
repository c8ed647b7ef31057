"""The room that waiting items take on a rollup, in slots, each of which fits one ordinary item (A3c, A54b)."""

from sequencer.protocol.items.bundle import GAS_PER_WORK
from sequencer.protocol.parameters import Parameters

EDGES_PER_SLOT = 16
"""A rollup's budget of dependency edges, as a multiple of `max_pending_items_per_rollup`."""
WORK_PER_SLOT = 16
"""A rollup's budget of work, as a multiple of `max_pending_items_per_rollup`. Items up to this weight are exempt."""
EXCESS_BYTES_PER_SLOT = 2_048
"""A rollup's budget of bytes in data entries, as a multiple of `max_pending_items_per_rollup`."""
MAX_IN_FLIGHT = 1_024
"""The limit on the transfers in flight from one rollup to another."""


def count_slots(
    parameters: Parameters,
    *,
    items: int,
    work: int,
    excess_bytes: int,
    edges: int = 0,
    sends: int = 0,
    is_embedded_evm: bool = False,
) -> int:
    """Return how many slots some waiting items occupy, judged by the limit of which they use most (A54b).

    For example, items that use half of the limit on work occupy at least half of `max_pending_items_per_rollup`.

    Every limit that waiting items can exhaust must appear here. Otherwise they could do so at the lowest price.
    """
    capacity = parameters.max_pending_items_per_rollup
    return max(
        items,
        work // WORK_PER_SLOT,
        excess_bytes // EXCESS_BYTES_PER_SLOT,
        edges // EDGES_PER_SLOT,
        sends * capacity // MAX_IN_FLIGHT,
        work * GAS_PER_WORK * capacity // parameters.evm_gas_burst if is_embedded_evm else 0,
    )
