"""The base class of Byzantine behaviours.

A replica consumes events and returns effects. A `BehaviourHost` passes both through its behaviours, which may drop
events and replace effects. It does the same with the requests of its followers and with its messages to them.
A behaviour *acts* when it drops an event, changes an effect or sends a message, and it
*fires* when it affects a correct validator. The host counts both in order to detect behaviours that test nothing.

Behaviours name peers by id and lanes by index. Those of a validator act only in the epochs in which it is a member of
the committee. The module `executors` has the base class for those of an executor.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import ClassVar, Literal

from sequencer.protocol.chain.batch import Batch, BatchHeader, compute_payload_hash
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.host.effects import Broadcast, Send, UpdateMembership
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import PeerMessage, get_message_epoch
from sequencer.protocol.primitives import Digest, Instant, Position, ValidatorId, ValidatorIndex, View
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.byzantine.host import BehaviourHost, BoundedDict, Effect, Event, FollowerRequest


class Behaviour:
    """The honest behaviour of a validator. Subclasses override the hooks in order to deviate from the protocol.

    Example:
        class SilentVoter(Behaviour):
            def on_effect(self, effect):
                if get_own_vote(effect) is not None:
                    return ()  # Drop the broadcast.
                return (effect,)
    """

    name = "honest"
    role: ClassVar[Literal["validator", "executor"]] = "validator"
    """The kind of node that can run it."""
    needs_epochs = False
    """Whether it acts only when an epoch ends."""
    needs_encrypted = False
    """Whether it acts only on blocks with encrypted bundles."""
    is_simulated = True
    """Whether the simulator offers it. A devnet offers every behaviour of this package."""
    is_member_only = True
    """If false, it also acts outside the committee and sees the messages of other epochs."""

    def __init__(self, node: BehaviourHost, rng: random.Random) -> None:
        self.node = node
        self.rng = rng
        """The only source of randomness that keeps a simulation repeatable."""
        self.committee = node.config.genesis.committee
        """The committee of the epoch to which the effects being rewritten belong."""
        self.index: ValidatorIndex = 0
        """This validator's index in `committee`, which is meaningful only if `signer` is set."""
        self.signer: Signer | None = None
        self.peers: tuple[ValidatorId, ...] = ()
        """The other validators in `committee`."""
        self._has_entered = False
        self._substitutes: dict[Digest, Digest] = BoundedDict()
        """The digests of substituted blocks, keyed by the digest of the block that the replica proposed."""

    def enter_epoch(self, committee: Committee) -> None:
        """Adopt the committee and this node's keys in it. The host calls this before it starts a replica."""
        if self._has_entered and committee.epoch == self.committee.epoch:
            return
        index, keys = (self.node.replica or self.node).config.find_member(committee)
        self._has_entered = True
        self.committee = committee
        self.index = index or 0
        self.signer = None if keys is None else keys.signer
        self.peers = tuple(validator.id for other, validator in enumerate(committee.validators) if other != index)
        self.on_epoch()

    @property
    def is_active(self) -> bool:
        return self.signer is not None or not self.is_member_only

    # Hooks

    def start(self) -> None:
        """Initialize the behaviour. This runs once for each instance, when the node first starts."""

    def on_epoch(self) -> None:
        """Reset whatever is keyed by view, lane or position. This runs before `start` and in each later epoch."""

    def on_event(self, event: Event) -> bool:
        """Inspect an event and return whether the node should handle it."""
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        """Return the effects to perform in place of one that the node produced."""
        return (effect,)

    # Helpers for subclasses

    @property
    def now(self) -> Instant:
        """The time on this node's clocks."""
        return self.node.get_instant()

    def record_fired(self) -> None:
        """Count one occasion on which this behaviour affected a correct validator."""
        self.node.adversary.record_fired(self.name)

    def track[MessageT: PeerMessage](self, message: MessageT) -> MessageT:
        """Return `message`, and count the behaviour as fired whenever a correct validator receives it."""
        self.node.adversary.track(message, self.name)
        return message

    def send(self, peer: ValidatorId, message: PeerMessage, delay_us: int = 0) -> None:
        """Send a tracked message without involving the replica."""
        self.perform(Send(peer, self.track(message)), delay_us)

    def perform(self, effect: Effect, delay_us: int = 0) -> None:
        """Perform an effect that sends or publishes something, after `delay_us` microseconds. No behaviour sees it."""
        if not isinstance(effect, Effect):
            raise TypeError(f"{type(self).__name__}: perform takes an effect, not a {type(effect).__name__}")
        self.node.adversary.record_action(self.name)
        self.node.call_later(delay_us, self.node.perform, effect)

    def serve(self, request: FollowerRequest, delay_us: int = 0) -> None:
        """Have the node answer a request as if it arrived after `delay_us` microseconds. `on_event` does not see it."""
        self.node.adversary.record_action(self.name)
        self.node.call_later(delay_us, self.node.serve, request)

    def repeat(self, interval_us: int, action: Callable[[], None]) -> None:
        """Call `action` now and then at random intervals of at most `interval_us`, except while it cannot act."""
        if interval_us < 1:
            raise ValueError(f"interval_us: expected at least 1, got {interval_us}")
        if self.node.is_running and self.is_active:
            action()
        self.node.call_later(self.rng.randint(interval_us // 2, interval_us), self.repeat, interval_us, action)

    def is_correct(self, peer: ValidatorId) -> bool:
        """Return whether a validator is not Byzantine."""
        return peer not in self.node.adversary.members

    def sign(self, kind: SignatureKind, number: int, digest: Digest) -> bytes:
        """Sign a digest for the view, height or lane position `number` with this validator's key."""
        assert self.signer is not None
        return self.signer.sign(
            compute_signing_bytes(self.node.config.genesis.hash, self.committee.epoch, kind, number, digest)
        )

    def make_vote(self, kind: VoteKind, view: View, digest: Digest, entry: Certificate | None = None) -> Vote:
        """Return a signed vote. `entry` is the certificate with which the voter claims to have entered the view."""
        signature = self.sign(SignatureKind(kind), view, digest)
        return Vote(kind, self.committee.epoch, view, digest, signature, entry_certificate=entry)

    def make_proposal(self, header: BlockHeader, justification: tuple[Certificate, ...]) -> Proposal:
        """Return a signed proposal without validating the header, which you can change with `dataclasses.replace`."""
        return Proposal(header, justification, self.sign(SignatureKind.PROPOSAL, header.view, header.digest))

    def propose_instead(self, proposal: Proposal, header: BlockHeader) -> tuple[Effect, ...]:
        """Broadcast a proposal of `header` in place of the replica's proposal."""
        if header == proposal.header:
            return (Broadcast(proposal),)
        self._substitutes[proposal.header.digest] = header.digest
        return (Broadcast(self.track(self.make_proposal(header, proposal.justification))),)

    def redirect_vote(self, effect: Effect) -> tuple[Effect, ...]:
        """Turn the replica's vote for its own block into a vote for the block passed to `propose_instead`."""
        vote = get_own_vote(effect)
        if vote is None or vote.digest not in self._substitutes:
            return (effect,)
        return (Broadcast(self.make_vote(vote.kind, vote.view, self._substitutes[vote.digest])),)

    def make_batch(self, position: Position, parent: Digest, payload: bytes, item_count: int) -> Batch:
        """Return a signed batch in this validator's lane without validating its contents."""
        header = BatchHeader(
            epoch=self.committee.epoch,
            lane=self.index,
            position=position,
            parent=parent,
            payload_hash=compute_payload_hash(payload),
            payload_bytes=len(payload),
            item_count=item_count,
        )
        return Batch(header, self.sign(SignatureKind.BATCH_HEADER, position, header.digest), payload)

    def draw_digest(self) -> Digest:
        """Return a random digest, which matches no existing object."""
        return self.rng.randbytes(32)


class RewritingLeader(Behaviour):
    """Base class of behaviours that alter each block that the replica proposes and vote for the altered block."""

    def on_epoch(self) -> None:
        self._headers: dict[Digest, BlockHeader] = BoundedDict()
        if self.committee.epoch == 0:
            self._headers[self.node.config.genesis.header.digest] = self.node.config.genesis.header

    def on_event(self, event: Event) -> bool:
        if isinstance(event, MessageReceived) and isinstance(event.message, Proposal):
            self._headers[event.message.header.digest] = event.message.header
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        proposal = get_own_proposal(effect)
        if proposal is None:
            return self.redirect_vote(effect)
        header = self.rewrite(proposal.header, self._headers.get(proposal.header.parent_digest))
        self._headers[header.digest] = header
        return self.propose_instead(proposal, header)

    def get_header(self, digest: Digest) -> BlockHeader | None:
        """Return the header of a proposal that this validator has sent or received, or None for any other."""
        return self._headers.get(digest)

    def rewrite(self, header: BlockHeader, parent: BlockHeader | None) -> BlockHeader:
        """Return the header to propose instead of `header`. `parent` is None if its proposal was never received."""
        return header


def make_child_header(parent: BlockHeader) -> BlockHeader:
    """Return a header that extends `parent` in the next view and orders nothing new."""
    return replace(
        parent,
        view=parent.view + 1,
        height=parent.height + 1,
        parent_view=parent.view,
        parent_digest=parent.digest,
        time_ms=parent.time_ms + 1,
    )


def get_own_proposal(effect: Effect) -> Proposal | None:
    """Return the proposal that the effect broadcasts, if any."""
    if isinstance(effect, Broadcast) and isinstance(effect.message, Proposal):
        return effect.message
    return None


def get_own_vote(effect: Effect) -> Vote | None:
    """Return the vote that the effect broadcasts, if any. Retransmissions are ignored."""
    if isinstance(effect, Broadcast) and isinstance(effect.message, Vote) and not effect.message.is_resend:
        return effect.message
    return None


def filter_event(behaviours: Sequence[Behaviour], event: Event) -> bool:
    """Show an event to every behaviour, and return whether all of them let the replica receive it."""
    epoch = get_message_epoch(event.message) if isinstance(event, MessageReceived) else None
    verdicts = [
        _call_on_event(behaviour, event)
        for behaviour in behaviours
        if not behaviour.is_member_only or (behaviour.is_active and epoch in (None, behaviour.committee.epoch))
    ]
    return all(verdicts)


def rewrite_effects(behaviours: Sequence[Behaviour], effects: tuple[Effect, ...]) -> tuple[Effect, ...]:
    """Pass the node's effects through each behaviour in turn. `UpdateMembership` marks where an epoch starts."""
    for behaviour in behaviours:
        rewritten: list[Effect] = []
        for effect in effects:
            if isinstance(effect, UpdateMembership):
                behaviour.enter_epoch(effect.membership.committee)
            rewritten.extend(_call_on_effect(behaviour, effect) if behaviour.is_active else (effect,))
        effects = tuple(rewritten)
    return effects


def _call_on_event(behaviour: Behaviour, event: Event) -> bool:
    is_passed: object = behaviour.on_event(event)
    if not isinstance(is_passed, bool):
        raise TypeError(f"{type(behaviour).__name__}.on_event must return True or False")
    if not is_passed:
        behaviour.node.adversary.record_action(behaviour.name)
    return is_passed


def _call_on_effect(behaviour: Behaviour, effect: Effect) -> tuple[Effect, ...]:
    result: object = behaviour.on_effect(effect)
    effects = tuple(result) if isinstance(result, Iterable) else None
    if effects == (effect,):
        return effects
    if effects is None or not all(isinstance(returned, Effect) for returned in effects):
        raise TypeError(f"{type(behaviour).__name__}.on_effect must return effects, such as (effect,)")
    behaviour.node.adversary.record_action(behaviour.name)
    return effects
