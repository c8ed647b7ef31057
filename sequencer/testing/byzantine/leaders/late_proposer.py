"""A leader that delays its proposal until about the time at which its peers time out (T2, T3)."""

from __future__ import annotations

from sequencer.protocol.host.effects import Effect
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_proposal
from sequencer.testing.byzantine.host import MILLISECOND

DELAY_FACTORS = (2.0, 2.8, 3.0, 3.2, 4.8, 5.2)
"""Delays as multiples of the base timeout. Peers wait 3 times the base for a proposal and 5 times for a certificate."""


class LateProposer(Behaviour):
    """Draws a separate delay for each peer, so that some vote for the block and others vote to nullify the view."""

    name = "late_proposer"

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        proposal = get_own_proposal(effect)
        if proposal is None:
            return (effect,)
        base_us = self.node.config.genesis.parameters.view_timeout_base_ms * MILLISECOND
        for peer in self.peers:
            delay_us = int(self.rng.choice(DELAY_FACTORS) * base_us) + self.rng.randint(-20, 20) * MILLISECOND
            self.send(peer, proposal, delay_us)
        return ()
