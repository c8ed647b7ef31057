"""A validator that equivocates by sending different votes to different peers (X1-X3).

If a Byzantine leader has proposed several blocks in the view, each peer receives notarize and finalize votes for the
block that it was sent. This forks the chain when a third or more of the voting power is Byzantine. In other views, each
peer receives a random choice of conflicting votes.
"""

from __future__ import annotations

from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.effects import Effect, Send
from sequencer.protocol.primitives import Digest
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_vote


class ConflictingVoter(Behaviour):
    """Replaces each broadcast vote with separate votes for each peer."""

    name = "conflicting_voter"

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        vote = get_own_vote(effect)
        if vote is None:
            return (effect,)
        recipients = self.node.adversary.proposal_recipients.get((vote.epoch, vote.view), {})
        sends: list[Effect] = []
        for peer in self.peers:
            blocks = [digest for digest, peers in recipients.items() if peer in peers]
            votes = self._support(vote, blocks) if blocks else self._draw_votes(vote)
            sends.extend(Send(peer, self.track(other)) for other in votes)
        return tuple(sends)

    def _support(self, vote: Vote, blocks: list[Digest]) -> list[Vote]:
        """Return a notarize vote and a finalize vote for each block."""
        return [
            self.make_vote(kind, vote.view, digest)
            for digest in blocks
            for kind in (VoteKind.NOTARIZE, VoteKind.FINALIZE)
        ]

    def _draw_votes(self, vote: Vote) -> list[Vote]:
        """Return the original vote or, more often, votes that conflict with it or with each other."""
        nullify = self.make_vote(VoteKind.NULLIFY, vote.view, ZERO_DIGEST, vote.entry_certificate)
        block = self.draw_digest() if vote.kind is VoteKind.NULLIFY else vote.digest
        return self.rng.choice(
            [
                [self.make_vote(vote.kind, vote.view, vote.digest, vote.entry_certificate)],
                [self.make_vote(VoteKind.NOTARIZE, vote.view, self.draw_digest())],
                [self.make_vote(VoteKind.NOTARIZE, vote.view, block), nullify],
                [nullify, self.make_vote(VoteKind.FINALIZE, vote.view, block)],
            ]
        )
