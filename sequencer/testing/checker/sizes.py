"""The sizes at which gossip and batching treat bundles differently, and the padding that gives a bundle such a size.

- From `BYTES_PER_WEIGHT` on, an item cannot overtake others in gossip, its message must be confirmed, and it takes more
  of the admission window.
- An item of `MAX_ITEM_BYTES` just fits into a gossip message. It spans two Noise messages, makes its origin pause, and
  has its batch written at once.
- A *bulk request* has more bytes than a batch holds, than make a validator seal a batch early, and than a node may
  gossip without a confirmation.
"""

import math
from collections.abc import Callable

from sequencer.node.peers.gossip import MAX_UNCONFIRMED_BYTES
from sequencer.ordering.mempool.window import BYTES_PER_WEIGHT
from sequencer.protocol.items.bundle import MAX_OPERATIONS_PER_LEG, Operation
from sequencer.protocol.parameters import MAX_ITEM_BYTES, Parameters
from sequencer.protocol.primitives import MAX_VALUE_BYTES
from sequencer.sdk.builder import operation

BOUNDARY_SIZES = (BYTES_PER_WEIGHT - 1, BYTES_PER_WEIGHT, MAX_ITEM_BYTES)
MIN_VALUE_BYTES = 256
"""From this length on, the length prefix of every value has the same size."""


def list_bulk_sizes(parameters: Parameters) -> list[int]:
    """Return the size of each item of a bulk request, in bytes."""
    threshold = max(parameters.batch_target_bytes, parameters.max_batch_bytes, MAX_UNCONFIRMED_BYTES)
    count = threshold // MAX_ITEM_BYTES + 1
    return [threshold // count + 1] * count


def make_padding(key: str, size: int, measure: Callable[[tuple[Operation, ...]], int]) -> tuple[Operation, ...]:
    """Return operations that leave `key` absent, and with which an item has exactly `size` bytes.

    `measure` returns the size of the item with the given operations.
    """
    count = min(math.ceil(size / MAX_VALUE_BYTES), MAX_OPERATIONS_PER_LEG - 1)

    def make_operations(further_bytes: int) -> tuple[Operation, ...]:
        lengths = [MIN_VALUE_BYTES + (further_bytes + index) // count for index in range(count)]
        writes = [operation("set", key, bytes(length)) for length in lengths]
        return (*writes, operation("delete", key))

    return make_operations(size - measure(make_operations(0)))
