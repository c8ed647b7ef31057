"""A validator that gives its decryption shares to at most one peer (H7, H10).

That peer may be the only one that can decrypt a block for some time. It then moves on, and the others must follow.
"""

from __future__ import annotations

from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.peer_messages import DecryptionShares
from sequencer.testing.byzantine.behaviour import Behaviour


class WithheldShares(Behaviour):
    """Chooses a peer, or none, for each broadcast of shares, and never resends them."""

    name = "withheld_shares"
    needs_encrypted = True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Broadcast | Send) or not isinstance(effect.message, DecryptionShares):
            return (effect,)
        self.record_fired()
        chosen = self.rng.choice((None, *self.peers))
        return () if chosen is None or isinstance(effect, Send) else (Send(chosen, effect.message),)
