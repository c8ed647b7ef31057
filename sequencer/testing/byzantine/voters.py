"""Byzantine behaviours that duplicate or withhold votes."""

from dataclasses import replace

from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import Hello
from sequencer.protocol.primitives import Digest, ValidatorId, View
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_vote
from sequencer.testing.byzantine.host import BoundedDict, Effect, Event


class ConflictingVoter(Behaviour):
    """A validator that equivocates by sending different votes to different peers (X1-X3).

    It replaces each broadcast vote with separate votes for each peer. If a Byzantine leader has proposed several blocks
    in the view, each peer receives notarize and finalize votes for the block that it was sent. This forks the chain
    when a third or more of the voting power is Byzantine. In other views, each peer receives a random choice of
    conflicting votes.
    """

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


class EchoingVoter(Behaviour):
    """A validator that votes for whatever each correct peer votes for (X1-X3).

    It answers the votes of correct peers, and broadcasts the replica's votes and certificates only to accomplices. If
    an equivocating leader has sent different blocks to its peers, each of them receives notarize and finalize votes for
    its own block. This forks the chain when a third or more of the voting power is Byzantine. Unlike
    `ConflictingVoter`, this behaviour shares no state with the leader, so it can collude with a leader in another
    process.
    """

    name = "echoing_voter"
    is_simulated = False  # The simulator colludes through `ConflictingVoter`.

    def on_epoch(self) -> None:
        self._answered: dict[tuple[ValidatorId, VoteKind, View], None] = BoundedDict()
        """The peer, kind and view of each vote that has been echoed.

        Answering once prevents an endless exchange with an echoing voter that is not known as an accomplice.
        """

    def on_event(self, event: Event) -> bool:
        if isinstance(event, MessageReceived) and isinstance(event.message, Vote) and self.is_correct(event.peer):
            vote = event.message
            kinds = [vote.kind]
            if vote.kind is VoteKind.NOTARIZE:
                kinds.append(VoteKind.FINALIZE)
            for kind in kinds:
                if (event.peer, kind, vote.view) not in self._answered:
                    self._answered[event.peer, kind, vote.view] = None
                    self.send(event.peer, self.make_vote(kind, vote.view, vote.digest))
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Broadcast) or not isinstance(effect.message, Vote | Certificate):
            return (effect,)
        if isinstance(effect.message, Vote) and effect.message.is_resend:
            return (effect,)  # A stalled view still needs the retransmissions.
        return tuple(Send(peer, effect.message) for peer in self.peers if not self.is_correct(peer))


class SelectiveFinalizer(Behaviour):
    """A validator that sends its finalize votes and finalization certificates to only one peer per view (V12).

    It hides finality from all other peers in broadcasts, direct messages and handshakes. That peer may be the only one
    to learn that a block is final, and the others must still catch up (C4, F4).
    """

    name = "selective_finalizer"

    def on_epoch(self) -> None:
        self._chosen: dict[View, ValidatorId] = BoundedDict()

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, Send) and isinstance(effect.message, Hello):
            return (Send(effect.peer, self._strip(effect.message, effect.peer)),)
        if not isinstance(effect, Broadcast | Send) or not isinstance(effect.message, Vote | Certificate):
            return (effect,)
        message = effect.message
        if message.kind is not VoteKind.FINALIZE:
            return (effect,)
        chosen = self._choose(message)
        if isinstance(effect, Send):
            return (effect,) if effect.peer == chosen else ()
        if any(self.is_correct(peer) for peer in self.peers if peer != chosen):
            self.record_fired()
        return (Send(chosen, message),)

    def _choose(self, message: Vote | Certificate) -> ValidatorId:
        return self._chosen.setdefault(message.view, self.rng.choice(self.peers))

    def _strip(self, hello: Hello, peer: ValidatorId) -> Hello:
        """Remove the finalize votes and certificates that are hidden from this peer."""

        def is_visible(message: Vote | Certificate) -> bool:
            return message.kind is not VoteKind.FINALIZE or self._choose(message) == peer

        certificates = tuple(certificate for certificate in hello.certificates if is_visible(certificate))
        return replace(hello, certificates=certificates, votes=tuple(vote for vote in hello.votes if is_visible(vote)))
