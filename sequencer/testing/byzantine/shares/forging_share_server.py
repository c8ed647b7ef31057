"""A validator that serves valid blocks with false or missing decryption shares (H10).

Neither a header nor a finalization covers the shares, so the peer accepts the blocks and must then turn to another
server. Like `forging_server`, this one overstates its height to attract requests.
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.host.effects import Effect, PersistBlock, Send
from sequencer.protocol.host.peer_messages import BlockShares, Hello, SyncResponse
from sequencer.protocol.share_allocation import ValidatorShares
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.forging_server import HEIGHT_OFFSET
from sequencer.testing.byzantine.shares.false_shares import falsify_shares


class ForgingShareServer(Behaviour):
    """Corrupts the shares in the replica's sync responses, and sends such shares unasked after each block."""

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
        return (effect,) if forged == message else (Send(effect.peer, self.track(forged)),)

    def _corrupt(self, shares: tuple[ValidatorShares, ...]) -> tuple[ValidatorShares, ...]:
        """Omit all shares or one validator's, repeat or falsify one validator's, or attribute them to another."""
        if not shares:
            return shares
        first, *rest = self.rng.sample(shares, len(shares))
        false = replace(first, shares=falsify_shares(first.shares, self.rng))
        misattributed = replace(first, validator=self.rng.choice((self.index, self.committee.size - 1)))
        return self.rng.choice(((), tuple(rest), (first,) * len(shares), (*rest, false), (*rest, misattributed)))
