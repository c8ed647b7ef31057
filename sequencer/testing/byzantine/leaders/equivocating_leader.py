"""A leader that equivocates by proposing two or three different blocks in one view (P5, X4)."""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.host.effects import Effect, Send
from sequencer.protocol.primitives import ValidatorId
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_proposal

MAX_VARIANTS = 3
"""The maximum number of blocks per view."""


class EquivocatingLeader(Behaviour):
    """Sends each peer one of the blocks, or occasionally two."""

    name = "equivocating_leader"

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        proposal = get_own_proposal(effect)
        if proposal is None:
            return (effect,)
        variants = [proposal, *self._make_variants(proposal)]
        recipients = self.node.adversary.proposal_recipients.setdefault(
            (self.committee.epoch, proposal.header.view), {}
        )
        sends: list[Effect] = []
        for turn, peer in enumerate(self._shuffle_peers()):
            for variant in self._choose(variants, turn, peer):
                recipients.setdefault(variant.header.digest, set()).add(peer)
                sends.append(Send(peer, self.track(variant)))
        return tuple(sends)

    def _make_variants(self, proposal: Proposal) -> list[Proposal]:
        """Return valid proposals that differ from the original only in their timestamp."""
        count = self.rng.randint(1, MAX_VARIANTS - 1)
        headers = [replace(proposal.header, time_ms=proposal.header.time_ms + step) for step in range(1, count + 1)]
        return [self.make_proposal(header, proposal.justification) for header in headers]

    def _shuffle_peers(self) -> list[ValidatorId]:
        """Put the correct peers first, so that round-robin assignment gives them different blocks."""
        peers = self.rng.sample(self.peers, len(self.peers))
        return sorted(peers, key=lambda peer: not self.is_correct(peer))

    def _choose(self, variants: list[Proposal], turn: int, peer: ValidatorId) -> list[Proposal]:
        first = variants[turn % len(variants)]
        if self.rng.random() < 0.8 or not self.is_correct(peer):
            return [first]
        return [first, self.rng.choice([variant for variant in variants if variant is not first])]
