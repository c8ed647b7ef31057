"""Release encrypted bundles no faster than blocks can decrypt them (H6, O11).

A block admits only a few encrypted bundles. Sending it more would waste the lane, because the rest are rejected and
have to be batched again.
"""

from __future__ import annotations

from sequencer.protocol.items.encrypted_bundle import MAX_ENCRYPTED_PER_BLOCK


class DecryptionPacer:
    """Limits the encrypted bundles in a node's backlog to its share of one block's capacity."""

    def __init__(self, committee_size: int) -> None:
        self.backlog = 0
        self.rebind(committee_size, MAX_ENCRYPTED_PER_BLOCK)

    def rebind(self, committee_size: int, block_capacity: int) -> None:
        """Adopt the limits of a new committee."""
        self._limit = max(1, block_capacity // committee_size)

    def admits(self) -> bool:
        """Return whether another encrypted bundle may enter the backlog."""
        return self.backlog < self._limit
