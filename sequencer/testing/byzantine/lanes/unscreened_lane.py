"""A validator that puts every encrypted bundle that it sees into its lane at once, in order to read it (H6, H7).

Its mempool would hold back or refuse those that are too early, expired, unfunded or out of sequence. The block that
orders such a bundle does not admit it, so it must stay secret.
"""

from __future__ import annotations

from sequencer.protocol.host.events import Event, ItemsGossiped, ItemsSubmitted
from sequencer.protocol.items.item import SignedBundle, check_items
from sequencer.testing.byzantine.behaviour import Behaviour


class UnscreenedLane(Behaviour):
    """Bypasses the replica's mempool."""

    name = "unscreened_lane"
    needs_encrypted = True

    def on_event(self, event: Event) -> bool:
        replica, config = self.node.replica, self.node.config
        if isinstance(event, ItemsSubmitted | ItemsGossiped) and replica is not None:
            for item in check_items(event.items, config.genesis.item_rules, config.verifier):
                if isinstance(item, SignedBundle) and item.bundle.is_encrypted:
                    replica.add_to_lane(item, self.now)
                    self.record_fired()
        return True
