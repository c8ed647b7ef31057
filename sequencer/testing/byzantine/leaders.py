"""Byzantine behaviours that delay, withhold or duplicate proposals."""

from dataclasses import replace

from sequencer.execution.committees import read_epoch_start
from sequencer.protocol.chain.block import FLAG_LAGGING, BlockHeader, Proposal, compute_flags
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.events import ExecutorVotesReceived, MessageReceived
from sequencer.protocol.host.peer_messages import EvidenceMessage
from sequencer.protocol.items.extensions.inbox import RangeVote
from sequencer.protocol.primitives import ValidatorId, View
from sequencer.testing.byzantine.behaviour import Behaviour, RewritingLeader, get_own_proposal
from sequencer.testing.byzantine.host import MILLISECOND, BoundedDict, Effect, Event


class CensoringLeader(RewritingLeader):
    """A leader that censors one validator's lane (its chain of batches), and adds no relayed items to its blocks.

    It censors the same random peer for a whole epoch. A block's cut names the last ordered batch of every lane. This
    leader never advances the victim's entry (P2). It also hides the executors' votes, the votes on L1 entries and its
    peers' evidence from its replica, which therefore omits the items that it would build from them (A14h).
    """

    name = "censoring_leader"

    def on_epoch(self) -> None:
        super().on_epoch()
        self._victim = self.committee.indices[self.rng.choice(self.peers)]

    def on_event(self, event: Event) -> bool:
        content = event.message if isinstance(event, MessageReceived) else event
        if isinstance(content, ExecutorVotesReceived | RangeVote | EvidenceMessage):
            return False
        return super().on_event(event)

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        if parent is None:
            return header
        tip = parent.cut[self._victim]
        return replace(header, cut=(*header.cut[: self._victim], tip, *header.cut[self._victim + 1 :]))


HELD_TIMEOUTS = (0.0, 1.5, 2.5)
"""How long a proposal is held back, in base timeouts. Peers wait three of them."""


class StallingLeader(RewritingLeader):
    """A leader that proposes only valid blocks, and chooses all their free fields to slow the chain's clocks (A55).

    For each epoch it draws whether to date its blocks ahead or back, whether to set the lagging flag, whether to order
    nothing, and how long to hold back its proposals.
    """

    name = "stalling_leader"

    def on_epoch(self) -> None:
        super().on_epoch()
        parameters = self.node.config.genesis.parameters
        self._dates_ahead = self.rng.random() < 0.75
        self._lagging_flag = FLAG_LAGGING if self.rng.random() < 0.75 else 0
        self._orders_nothing = self.rng.random() < 0.25
        self._delay_ms = int(self.rng.choice(HELD_TIMEOUTS) * parameters.view_timeout_base_ms)

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        rewritten = super().on_effect(effect)
        proposal = get_own_proposal(rewritten[0])
        if proposal is None:
            return rewritten
        for peer in self.peers:
            self.send(peer, proposal, self._delay_ms * MILLISECOND)
        return ()

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        if parent is None or self.node.replica is None:
            return header
        parameters = self.node.config.genesis.parameters
        time_ms = parent.time_ms + 1
        if self._dates_ahead:
            time_ms = max(time_ms, self.now.wall_ms + self._delay_ms + parameters.max_clock_drift_ms)
        # Another behaviour may have changed the header's epoch.
        state = self.node.replica.engine.state
        start = read_epoch_start(state.system.get, state.amended_genesis, self.committee.epoch)
        closing_time_ms = start.time_ms + parameters.epoch_ms
        return replace(
            header,
            time_ms=time_ms,
            flags=compute_flags(parent, time_ms, closing_time_ms) | self._lagging_flag,
            cut=parent.cut if self._orders_nothing else header.cut,
        )


MAX_VARIANTS = 3
"""The maximum number of blocks per view."""


class EquivocatingLeader(Behaviour):
    """A leader that equivocates by proposing two or three different blocks in one view (P5, X4).

    It sends each peer one of the blocks, or occasionally two.
    """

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


DELAY_FACTORS = (2.0, 2.8, 3.0, 3.2, 4.8, 5.2)
"""Delays as multiples of the base timeout. Peers wait 3 times the base for a proposal and 5 times for a certificate."""


class LateProposer(Behaviour):
    """A leader that delays its proposal until about the time at which its peers time out (T2, T3).

    It draws a separate delay for each peer, so that some vote for the block and others vote to nullify the view.
    """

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


SILENT_SHARE = 0.7
"""The probability of withholding a proposal."""
SINGLE_RECIPIENT_SHARE = 0.3
"""The probability that one peer still receives a withheld proposal and the leader's votes."""


class SilentLeader(Behaviour):
    """A leader that withholds its proposal and its votes, so that peers must time out and nullify the view (T2).

    It sends its messages for a view to one peer or to none.
    """

    name = "silent_leader"

    def on_epoch(self) -> None:
        self._recipients: dict[View, ValidatorId | None] = BoundedDict()
        """For each view with a withheld proposal, the only peer that receives messages, if any."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        proposal = get_own_proposal(effect)
        if proposal is not None and self.rng.random() < SILENT_SHARE:
            has_recipient = self.rng.random() < SINGLE_RECIPIENT_SHARE
            self._recipients[proposal.header.view] = self.rng.choice(self.peers) if has_recipient else None
            return self._restrict(proposal.header.view, effect)
        if isinstance(effect, Broadcast) and isinstance(effect.message, Vote):
            return self._restrict(effect.message.view, effect)
        return (effect,)

    def on_event(self, event: Event) -> bool:
        """Count the behaviour as fired when a correct validator votes to nullify a view whose proposal was withheld."""
        if isinstance(event, MessageReceived) and isinstance(event.message, Vote):
            vote = event.message
            if vote.kind is VoteKind.NULLIFY and vote.view in self._recipients and self.is_correct(event.peer):
                self.record_fired()
        return True

    def _restrict(self, view: View, effect: Effect) -> tuple[Effect, ...]:
        if view not in self._recipients or not isinstance(effect, Broadcast):
            return (effect,)
        recipient = self._recipients[view]
        return () if recipient is None else (Send(recipient, effect.message),)
