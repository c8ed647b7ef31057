"""Byzantine behaviours that withhold or falsify decryption shares."""

from dataclasses import replace
from random import Random

from sequencer.protocol.crypto.pvss import POINT_BYTES, SHARE_BYTES, derive_public_key
from sequencer.protocol.host.effects import Broadcast, PersistBlock, Send
from sequencer.protocol.host.peer_messages import BlockShares, DecryptionShares, Hello, SyncResponse
from sequencer.protocol.share_allocation import MAX_SHARES_PER_BLOCK, ValidatorShares
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.forging_server import HEIGHT_OFFSET
from sequencer.testing.byzantine.host import MILLISECOND, Effect


class FalseShares(Behaviour):
    """A validator that sends invalid decryption shares, and different ones to different peers (H2, H7).

    It falsifies the shares that the replica releases.
    """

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
    before = shares[:start]
    share = shares[start : start + SHARE_BYTES]
    after = shares[start + SHARE_BYTES :]
    other_point = derive_public_key(rng.randint(1, 2**255).to_bytes(32)) + share[POINT_BYTES:]
    negated_point = bytes((share[0] ^ 1,)) + share[1:]
    wrong_proof = share[:-1] + bytes((share[-1] ^ 1,))
    return before + rng.choice((other_point, negated_point, wrong_proof, bytes(SHARE_BYTES), share * 2)) + after


INTERVAL_US = 400 * MILLISECOND
MAX_BURST = 12


class FloodingShares(Behaviour):
    """A validator that sends decryption shares for blocks that do not exist yet, which peers cannot verify (H7, I11).

    It fills its peers' buffers with small or with large messages, for near and distant heights.
    """

    name = "flooding_shares"
    needs_encrypted = True

    def start(self) -> None:
        self.repeat(INTERVAL_US, self._flood)

    def _flood(self) -> None:
        peer = self.rng.choice(self.peers)
        height = 0 if self.node.replica is None else self.node.replica.engine.state.height
        shares = bytes(SHARE_BYTES * (MAX_SHARES_PER_BLOCK if peer % 2 else 1))  # Each peer reaches one of two bounds.
        for _ in range(self.rng.randint(1, MAX_BURST)):
            distance = self.rng.randint(0, self.rng.choice((4, 1_000, 2**60)))
            self.send(peer, DecryptionShares(self.committee.epoch, height + distance, shares))


class ForgingShareServer(Behaviour):
    """A validator that serves valid blocks with false or missing decryption shares (H10).

    It corrupts the shares in the replica's sync responses, and sends such shares unasked after each block. Neither a
    header nor a finalization covers the shares, so the peer accepts the blocks and must then turn to another server.
    Like `ForgingServer`, this one overstates its height to attract requests.
    """

    name = "forging_share_server"
    needs_encrypted = True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, PersistBlock) and effect.block.shares:
            shares = BlockShares(effect.block.header.height, self._corrupt(effect.block.shares))
            self.send(self.rng.choice(self.peers), SyncResponse((), None, first_shares=shares))
        if not isinstance(effect, Send):
            return (effect,)
        message = effect.message
        if isinstance(message, Hello):
            return (Send(effect.peer, replace(message, finalized_height=message.finalized_height + HEIGHT_OFFSET)),)
        if not isinstance(message, SyncResponse):
            return (effect,)
        blocks = tuple(replace(block, shares=self._corrupt(block.shares)) for block in message.blocks)
        first = message.first_shares and replace(
            message.first_shares, shares=self._corrupt(message.first_shares.shares)
        )
        forged = replace(message, blocks=blocks, first_shares=first)
        if forged == message:
            return (effect,)
        return (Send(effect.peer, self.track(forged)),)

    def _corrupt(self, shares: tuple[ValidatorShares, ...]) -> tuple[ValidatorShares, ...]:
        """Omit all shares or one validator's, repeat or falsify one validator's, or attribute them to another."""
        if not shares:
            return shares
        first, *rest = self.rng.sample(shares, len(shares))
        false = replace(first, shares=falsify_shares(first.shares, self.rng))
        misattributed = replace(first, validator=self.rng.choice((self.index, self.committee.size - 1)))
        return self.rng.choice(((), tuple(rest), (first,) * len(shares), (*rest, false), (*rest, misattributed)))


class WithheldShares(Behaviour):
    """A validator that gives its decryption shares to at most one peer (H7, H10).

    It chooses a peer, or none, for each broadcast of shares, and never resends them. That peer may be the only one that
    can decrypt a block for some time. It then moves on, and the others must follow.
    """

    name = "withheld_shares"
    needs_encrypted = True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Broadcast | Send) or not isinstance(effect.message, DecryptionShares):
            return (effect,)
        self.record_fired()
        chosen = self.rng.choice((None, *self.peers))
        if chosen is None or isinstance(effect, Send):
            return ()
        return (Send(chosen, effect.message),)
