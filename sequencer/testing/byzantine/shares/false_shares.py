"""A validator that sends invalid decryption shares, and different ones to different peers (H2, H7)."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from sequencer.protocol.crypto.pvss import POINT_BYTES, SHARE_BYTES, derive_public_key
from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.peer_messages import DecryptionShares
from sequencer.testing.byzantine.behaviour import Behaviour


class FalseShares(Behaviour):
    """Falsifies the shares that the replica releases."""

    name = "false_shares"
    needs_encrypted = True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Broadcast | Send) or not isinstance(message := effect.message, DecryptionShares):
            return (effect,)
        peers = (effect.peer,) if isinstance(effect, Send) else self.peers
        return tuple(
            Send(peer, self.track(replace(message, shares=falsify_shares(message.shares, self.rng)))) for peer in peers
        )


def falsify_shares(shares: bytes, rng: Random) -> bytes:
    """Return one validator's shares with a wrong point, a wrong proof or a wrong length. The others stay valid."""
    start = rng.randrange(0, len(shares), SHARE_BYTES)
    before, share, after = shares[:start], shares[start : start + SHARE_BYTES], shares[start + SHARE_BYTES :]
    other_point = derive_public_key(rng.randint(1, 2**255).to_bytes(32)) + share[POINT_BYTES:]
    negated_point = bytes((share[0] ^ 1,)) + share[1:]
    wrong_proof = share[:-1] + bytes((share[-1] ^ 1,))
    return before + rng.choice((other_point, negated_point, wrong_proof, bytes(SHARE_BYTES), share * 2)) + after
