"""A validator that sends decryption shares for blocks that do not exist yet, which peers cannot verify (H7, I11)."""

from __future__ import annotations

from sequencer.protocol.crypto.pvss import SHARE_BYTES
from sequencer.protocol.host.peer_messages import DecryptionShares
from sequencer.protocol.share_allocation import MAX_SHARES_PER_BLOCK
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import MILLISECOND

INTERVAL_US = 400 * MILLISECOND
MAX_BURST = 12


class FloodingShares(Behaviour):
    """Fills its peers' buffers with small or with large messages, for near and distant heights."""

    name = "flooding_shares"
    needs_encrypted = True

    def start(self) -> None:
        self.repeat(INTERVAL_US, self._flood)

    def _flood(self) -> None:
        peer = self.rng.choice(self.peers)
        height = 0 if self.node.replica is None else self.node.replica.engine.height
        shares = bytes(SHARE_BYTES * (MAX_SHARES_PER_BLOCK if peer % 2 else 1))  # Each peer reaches one of two bounds.
        for _ in range(self.rng.randint(1, MAX_BURST)):
            distance = self.rng.randint(0, self.rng.choice((4, 1_000, 2**60)))
            self.send(peer, DecryptionShares(self.committee.epoch, height + distance, shares))
