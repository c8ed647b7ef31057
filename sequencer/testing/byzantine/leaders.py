"""Byzantine behaviours that delay, withhold or falsify proposals."""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.chain.block import FLAG_CLOSING, FLAG_SUFFIX, BlockHeader, Proposal
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Effect, PersistBatch, Send
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.protocol.primitives import Tip, ValidatorId, ValidatorIndex, View
from sequencer.testing.byzantine.behaviour import Behaviour, RewritingLeader, get_own_proposal, make_child_header
from sequencer.testing.byzantine.host import MILLISECOND, SECOND, BoundedDict

EARLY_FLAG_SHARE = 0.2
"""The probability of flagging an ordinary block."""


class BoundaryLeader(RewritingLeader):
    """A leader that misplaces the end of an epoch or extends the epoch past it, which peers must reject (E3, E4).

    It sets flags too early, omits them, or adds batches to a suffix block. The closing block is the last of its epoch
    that is executed. Its descendants are suffix blocks, which order no batches.
    """

    name = "boundary_leader"
    needs_epochs = True

    def on_epoch(self) -> None:
        super().on_epoch()
        self._tips: dict[ValidatorIndex, Tip] = {}

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, PersistBatch) and effect.batch.header.epoch == self.committee.epoch:
            self._tips[effect.batch.header.lane] = Tip(effect.batch.header.position, effect.batch.digest)
        return super().on_effect(effect)

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        if not header.flags and self.rng.random() >= EARLY_FLAG_SHARE:
            return header
        cut = tuple(max(tip, self._tips.get(lane, tip)) for lane, tip in enumerate(header.cut))
        if header.is_suffix and cut != header.cut:
            return replace(header, cut=cut)
        choices = [
            flags for flags in (0, FLAG_CLOSING, FLAG_SUFFIX, FLAG_CLOSING | FLAG_SUFFIX) if flags != header.flags
        ]
        return replace(header, flags=self.rng.choice(choices))


INVALID_CUT_SHARE = 0.15
"""The probability of proposing an invalid cut."""


class CensoringLeader(RewritingLeader):
    """A leader that censors one validator's lane (its chain of batches).

    It censors the same random peer for a whole epoch. A block's cut names the last ordered batch of every lane. This
    leader never advances the victim's entry (P2). Sometimes it rewinds the entry or advances it too far instead, which
    makes the proposal provably invalid (V5, X7).
    """

    name = "censoring_leader"

    def on_epoch(self) -> None:
        super().on_epoch()
        self._victim = self.committee.indices[self.rng.choice(self.peers)]

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        if parent is None:
            return header
        parent_tip = parent.cut[self._victim]
        tip = parent_tip
        if self.rng.random() < INVALID_CUT_SHARE:
            excessive_advance = self.node.config.genesis.parameters.max_lane_advance + 1
            position = self.rng.choice((max(0, parent_tip.position - 1), parent_tip.position + excessive_advance))
            tip = Tip(position, self.draw_digest())
        return replace(header, cut=(*header.cut[: self._victim], tip, *header.cut[self._victim + 1 :]))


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


INTERVAL_US = 8 * SECOND
"""The longest time between attempts. Each attempt gets the validator banned."""


class OutOfTurnProposer(Behaviour):
    """A validator that proposes blocks in views that it does not lead, which peers must reject (V2).

    It extends a proposal as soon as it arrives, in order to preempt the next leader.
    """

    name = "out_of_turn_proposer"

    def start(self) -> None:
        self._is_due = False
        self.repeat(INTERVAL_US, self._arm)

    def _arm(self) -> None:
        self._is_due = True

    def on_event(self, event: Event) -> bool:
        if self._is_due and isinstance(event, MessageReceived) and isinstance(event.message, Proposal):
            header = event.message.header
            if self.committee.get_leader(header.view + 1) != self.index:
                self._is_due = False
                self._propose_child(header)
        return True

    def _propose_child(self, parent: BlockHeader) -> None:
        header = make_child_header(parent)
        for peer in self.peers:
            self.send(peer, self.make_proposal(header, ()), self.rng.randint(0, SECOND // 4))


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
        """Count the behaviour as fired when a correct validator votes to nullify such a view."""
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


class TimestampManipulator(RewritingLeader):
    """A leader that proposes timestamps on both sides of the valid range.

    It chooses the earliest or latest valid timestamp, or an invalid one beyond either limit. A timestamp must be later
    than the parent's and at most the allowed clock drift ahead of the voter's clock (V7).
    """

    name = "timestamp_manipulator"

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        limit_ms = self.now.wall_ms + self.node.config.genesis.parameters.max_clock_drift_ms
        parent_ms = header.time_ms - 1 if parent is None else parent.time_ms
        choices = (limit_ms, limit_ms + self.rng.randint(1, 2_000), parent_ms + 1, parent_ms)
        return replace(header, time_ms=self.rng.choice(choices))


INVALID_HEADER_SHARE = 0.2
"""The probability of a wrong height or an unknown flag."""


class WrongParentLeader(RewritingLeader):
    """A leader that builds on the grandparent block, which would revert the notarized parent if peers accepted it (V3).

    It skips the parent's view although that view has not been nullified. Sometimes it uses the correct parent and sets
    a wrong height or an unknown flag instead (V4, V9).
    """

    name = "wrong_parent_leader"

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        grandparent = None if parent is None else self.get_header(parent.parent_digest)
        if self.rng.random() < INVALID_HEADER_SHARE:
            return self.rng.choice((replace(header, height=header.height + 1), replace(header, flags=1)))
        if grandparent is None:
            return header
        return replace(
            header,
            height=grandparent.height + 1,
            parent_view=grandparent.view,
            parent_digest=grandparent.digest,
            cut=grandparent.cut,
            time_ms=max(grandparent.time_ms + 1, self.now.wall_ms),
        )
