"""A validator that replays old messages, including those of other validators and of earlier epochs (G4, E6).

Some replayed votes and handshakes are changed to another epoch or genesis hash, which tests domain separation (G2).
It also orders early certificates whatever their version is, which a correct leader would not do (A9f).
"""

import random
from collections import deque
from dataclasses import replace

from sequencer.protocol.chain.vote import Vote
from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.events import ExecutorVotesReceived, MessageReceived
from sequencer.protocol.host.peer_messages import Hello, PeerMessage
from sequencer.protocol.items.attestation import (
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    VerdictList,
    make_executor_certificate,
)
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import MILLISECOND, BehaviourHost, BoundedDict, Effect, Event

MAX_RECORDED_MESSAGES = 400
MAX_RECORDED_CERTIFICATES = 4
INTERVAL_US = 400 * MILLISECOND


class StaleReplayer(Behaviour):
    """Records recent messages and periodically sends one to a random peer."""

    name = "stale_replayer"

    def __init__(self, node: BehaviourHost, rng: random.Random) -> None:
        super().__init__(node, rng)
        self._recorded: deque[PeerMessage] = deque(maxlen=MAX_RECORDED_MESSAGES)
        self._earlier: tuple[PeerMessage, ...] = ()
        """The last messages of the previous epoch."""
        self._early_votes: dict[BundleVerdict, dict[int, ExecutorVote]] = BoundedDict()
        """The lists that have each early verdict, by seat."""
        self._certificates: deque[ExecutorCertificate] = deque(maxlen=MAX_RECORDED_CERTIFICATES)

    def on_epoch(self) -> None:
        self._earlier = tuple(self._recorded)

    def start(self) -> None:
        self.repeat(INTERVAL_US, self._replay)

    def on_event(self, event: Event) -> bool:
        if isinstance(event, MessageReceived):
            self._recorded.append(event.message)
        elif isinstance(event, ExecutorVotesReceived):
            for vote in event.votes:
                self._record_early_list(vote)
        return True

    def _record_early_list(self, vote: ExecutorVote) -> None:
        listed = vote.attestation
        if self.node.replica is None or not isinstance(listed, VerdictList) or not listed.is_early or listed.group:
            return
        # A registered rollup may be hostile, and the simulator requires that nobody verifies its lists (I31).
        if listed.rollup not in self.node.config.genesis.item_rules.executor_sets:
            return
        executors = self.node.replica.engine.state.amended_genesis.item_rules.executor_sets.get(listed.rollup)
        for verdict in listed.verdicts:
            votes = self._early_votes.setdefault(verdict, {})
            is_new = vote.executor not in votes
            votes[vote.executor] = vote
            if is_new and executors is not None and len(votes) == executors.threshold:
                self._certificates.append(make_executor_certificate(votes.values()).select([verdict.bundle_id]))

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, Broadcast | Send):
            self._recorded.append(effect.message)
        return (effect,)

    def _replay(self) -> None:
        if self._certificates and self.node.replica is not None:
            self.node.replica.add_to_lane(self.rng.choice(self._certificates), self.now)
        messages = self._earlier if self._earlier and self.rng.random() < 0.5 else self._recorded
        if messages:
            message = messages[self.rng.randrange(len(messages))]
            self.send(self.rng.choice(self.peers), self._make_variant(message))

    def _make_variant(self, message: PeerMessage) -> PeerMessage:
        """Return a copy of the message, sometimes for another epoch or chain."""
        choice = self.rng.random()
        if choice < 0.7 or not isinstance(message, Vote | Hello):
            return replace(message)
        if isinstance(message, Hello):
            return replace(message, genesis_hash=self.draw_digest())
        if choice < 0.85:
            return replace(message, epoch=message.epoch + 1)
        kind = SignatureKind(message.kind)
        signed = compute_signing_bytes(self.draw_digest(), message.epoch, kind, message.view, message.digest)
        assert self.signer is not None
        return replace(message, signature=self.signer.sign(signed))
