"""Find the genesis under which an old block was made, because a node keeps its history across upgrades."""

from collections.abc import Sequence

from sequencer.api.results.status import StatusResponse
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.primitives import Height


def find_genesis(genesis: Genesis, predecessors: Sequence[Genesis], height: Height) -> Genesis | None:
    """Return the genesis of a height, or None if it is older than all known `predecessors`, which are newest first."""
    for candidate in (genesis, *predecessors):
        if candidate.predecessor is None or candidate.header.height < height:
            return candidate
    return None


def skip_missing(amended_genesis: Genesis, status: StatusResponse, height: Height) -> Height:
    """Return the height from which a node can serve a client that has asked for one that the node lacks.

    That is the same height if it may still arrive. A node never fetches a block or a certificate of a predecessor.
    """
    if height < status.oldest_height:
        return status.oldest_height
    return max(height, amended_genesis.header.height + 1)
