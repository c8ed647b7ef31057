"""Randomized consensus runs of three honest validators against one omniscient Byzantine validator.

The adversary sees every broadcast, sends arbitrary votes, equivocates as leader and reveals certificates selectively.
The network delays, reorders and drops messages. Honest validators crash between effects and restart from disk. `heal`
then silences the adversary and checks that the other three, exactly a quorum, make progress.
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass, field

from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.evidence import EvidenceKind, SignedDigest
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import PeerError, VerificationError
from sequencer.protocol.host.effects import Broadcast, Effect, PersistVote, RaiseAlarm, Send
from sequencer.protocol.host.peer_messages import BlockHeaders, GetBlockHeaders, PeerMessage
from sequencer.protocol.host.recovery import VoteRecord
from sequencer.protocol.primitives import Digest, View
from tests.support.core.consensus import (
    COMMITTEE,
    FINALIZE,
    NOTARIZE,
    NULLIFY,
    ROOT,
    ZERO,
    ConsensusHarness,
    at,
    certify_votes,
    leader_of,
    make_header,
    propose,
    sign_vote,
)
from tests.support.core.execution import GENESIS

BYZANTINE = 3
HONEST = (0, 1, 2)
STEPS = 400
MAX_HEAL_ROUNDS = 200
"""The timer rounds within which every validator must finalize two more blocks."""


@dataclass
class HonestValidator:
    """A validator's current process and the state that survives its crashes."""

    node: ConsensusHarness
    log: list[VoteRecord] = field(default_factory=list)
    certificates: list[Certificate] = field(default_factory=list)
    headers: list[BlockHeader] = field(default_factory=list)
    final: dict[int, Digest] = field(default_factory=dict)

    def read_disk(self) -> None:
        """Do nothing. Mutants replace this hook to lose data at a restart."""


class AdversarialRun:
    """One seeded run."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.validators = [HonestValidator(ConsensusHarness(index)) for index in HONEST]
        self.in_flight: list[tuple[int, int, PeerMessage]] = []
        self.headers: dict[Digest, BlockHeader] = {ROOT.digest: ROOT}
        self.seen: dict[tuple[VoteKind, View, Digest], dict[int, Vote]] = {}
        self.alarms: list[str] = []
        self.proven: dict[tuple[EvidenceKind, int, int], bool] = {}
        """Whether reported evidence verified, by (kind, signer, view)."""
        self.ms = 0
        for validator in self.validators:
            self.perform(validator, validator.node.drain())

    # Network, timers and crashes

    def run(self) -> None:
        """Perform `STEPS` random actions."""
        for _ in range(STEPS):
            actions = (self.deliver, self.pass_time, self.misbehave, self.crash, self.drop)
            (action,) = self.rng.choices(actions, weights=(50, 25, 25, 2, 2))
            action()

    def deliver(self) -> None:
        """Deliver some in-flight messages in random order."""
        for _ in range(min(len(self.in_flight), self.rng.randrange(1, 16))):
            source, target, message = self.in_flight.pop(self.rng.randrange(len(self.in_flight)))
            self.handle(self.validators[target], source, message)

    def drop(self) -> None:
        """Drop a random in-flight message."""
        if self.in_flight:
            self.in_flight.pop(self.rng.randrange(len(self.in_flight)))

    def pass_time(self) -> None:
        """Advance the clock by a random amount."""
        self.ms += self.rng.choice((5, 60, 250, 600))
        self.fire_timers()

    def fire_timers(self) -> None:
        """Fire the timers that are due."""
        for validator in self.validators:
            due = validator.node.core.get_timer()
            if due is not None and due <= self.ms:
                validator.node.core.on_timer(at(self.ms))
                self.perform(validator, validator.node.drain())

    def crash(self) -> None:
        """Crash an honest validator between two effects and restart it from disk."""
        validator = self.rng.choice(self.validators)
        validator.node.core.on_timer(at(self.ms))
        effects = validator.node.drain()
        self.perform(validator, effects[: self.rng.randrange(len(effects) + 1)])
        validator.read_disk()
        validator.node = ConsensusHarness(
            validator.node.index, validator.log, validator.certificates, validator.headers
        )
        self.perform(validator, validator.node.drain())
        self.send_hello(validator)

    def send_hello(self, validator: HonestValidator) -> None:
        """Send the validator's HELLO certificates and votes to its honest peers (F5)."""
        for other in HONEST:
            for certificate in validator.node.core.get_hello_certificates():
                self.send(validator.node.index, other, certificate)
            for vote in validator.node.core.get_hello_votes():
                self.send(validator.node.index, other, vote)

    def heal(self) -> bool:
        """Reconnect the honest validators over a reliable network and return whether all make progress (I12)."""
        self.in_flight.clear()
        for validator in self.validators:
            self.send_hello(validator)
        goal = max(max(validator.final, default=0) for validator in self.validators) + 2
        for _ in range(MAX_HEAL_ROUNDS):
            while self.in_flight:
                source, target, message = self.in_flight.pop(0)
                self.handle(self.validators[target], source, message)
            if all(max(validator.final, default=0) >= goal for validator in self.validators):
                return True
            timers = [validator.node.core.get_timer() for validator in self.validators]
            earliest_ms = min(timer for timer in timers if timer is not None)
            self.ms = max(self.ms + 1, earliest_ms)
            self.fire_timers()
        return False

    def handle(self, validator: HonestValidator, source: int, message: PeerMessage) -> None:
        """Deliver one message, and raise an alarm if an honest sender is blamed."""
        core = validator.node.core
        try:
            match message:
                case Vote():
                    core.on_vote(source, message, at(self.ms))
                case Certificate():
                    core.on_certificate(message, at(self.ms))
                case Proposal():
                    core.on_proposal(source, message, at(self.ms))
                case GetBlockHeaders():
                    core.on_get_blocks(source, message)
                case BlockHeaders():
                    core.on_block_headers(message, at(self.ms))
                case _:
                    pass
        except PeerError as error:
            if source != BYZANTINE:
                self.alarms.append(f"correct validator {source} is blamed: {error}")
        self.perform(validator, validator.node.drain())

    def perform(self, validator: HonestValidator, effects: list[Effect]) -> None:
        """Perform a validator's effects and collect its finalized blocks and evidence."""
        for effect in effects:
            match effect:
                case PersistVote(record, header, certificates):
                    validator.log.append(record)
                    validator.certificates.extend(certificates)
                    if header is not None:
                        validator.headers.append(header)
                case Broadcast(message):
                    for target in HONEST:
                        self.send(validator.node.index, target, message)
                    self.observe(validator.node.index, message)
                case Send(target, message) if target != BYZANTINE:
                    self.send(validator.node.index, target, message)
                case RaiseAlarm(reason):
                    self.alarms.append(reason)
                case _:
                    pass
        for entry in validator.node.core.output.finalized.drain():
            validator.final[entry.header.height] = entry.header.digest
        self.verify_evidence(validator)

    def verify_evidence(self, validator: HonestValidator) -> None:
        """Verify the validator's reported evidence against the genesis alone (X1-X4, X7)."""
        for evidence in validator.node.core.output.evidence.drain():
            if isinstance(evidence, SignedDigest):
                continue
            key = (evidence.kind, evidence.signer, evidence.number)
            if not self.proven.get(key):
                try:
                    evidence.verify(GENESIS, verify_ed25519)
                    self.proven[key] = True
                except VerificationError:
                    self.proven[key] = False

    def send(self, source: int, target: int, message: PeerMessage) -> None:
        """Put a message in flight, unless it is addressed to its sender."""
        if source != target:
            self.in_flight.append((source, target, message))

    # The adversary

    def observe(self, source: int, message: PeerMessage) -> None:
        """Record a broadcast vote or header for the adversary's use."""
        if isinstance(message, Vote):
            self.seen.setdefault((message.kind, message.view, message.digest), {})[source] = message
        elif isinstance(message, Proposal):
            self.headers[message.header.digest] = message.header

    def misbehave(self) -> None:
        """Perform one random Byzantine action."""
        actions = (self.send_random_vote, self.equivocate, self.reveal_certificate, self.send_conflicting_votes)
        (action,) = self.rng.choices(actions, weights=(10, 10, 10, 1))
        action()

    def send_conflicting_votes(self) -> None:
        """Send one validator votes for two blocks in its current view, which random votes rarely do (X1, X2)."""
        target = self.rng.choice(HONEST)
        kind = self.rng.choice((NOTARIZE, FINALIZE))
        for digest in list(self.headers)[-2:]:
            self.send(BYZANTINE, target, sign_vote(BYZANTINE, kind, self.validators[target].node.core.view, digest))

    def send_random_vote(self) -> None:
        """Send one validator a vote of any kind for any known block."""
        header = self.rng.choice(list(self.headers.values()))
        kind = self.rng.choice((NOTARIZE, NULLIFY, FINALIZE))
        view = max(1, header.view + self.rng.choice((0, 0, 0, 1)))
        vote = sign_vote(BYZANTINE, kind, view, ZERO if kind is NULLIFY else header.digest)
        self.seen.setdefault((kind, view, vote.digest), {})[BYZANTINE] = vote
        self.send(BYZANTINE, self.rng.choice(HONEST), vote)

    def equivocate(self) -> None:
        """Send one validator a new proposal on an arbitrary parent, in a view that the adversary leads."""
        newest = max(validator.node.core.view for validator in self.validators)
        views = [view for view in range(max(1, newest - 2), newest + 3) if leader_of(view) == BYZANTINE]
        if not views:
            return
        parent = self.rng.choice(list(self.headers.values()))
        view = self.rng.choice(views)
        if parent.view < view:
            header = make_header(view, parent, time_ms=parent.time_ms + self.rng.randrange(1, 9))
            self.headers[header.digest] = header
            proofs = [proof for proof in self.make_certificates() if proof.view < view][-8:]
            self.send(BYZANTINE, self.rng.choice(HONEST), propose(header, *proofs))

    def reveal_certificate(self) -> None:
        """Send one validator a random constructible certificate and a random header."""
        possible = list(self.make_certificates())
        if possible:
            target = self.rng.choice(HONEST)
            self.send(BYZANTINE, target, self.rng.choice(possible))
            self.send(BYZANTINE, target, BlockHeaders((self.rng.choice(list(self.headers.values())),)))

    def make_certificates(self) -> Iterator[Certificate]:
        """Yield every certificate that the observed votes form together with the adversary's."""
        for (kind, view, digest), votes in sorted(self.seen.items(), key=lambda item: item[0]):
            signers = {**votes, BYZANTINE: sign_vote(BYZANTINE, kind, view, digest)}
            if COMMITTEE.is_quorum(signers):
                yield certify_votes(kind, view, digest, signers)

    # Safety checks

    def find_violations(self) -> list[str]:
        """Describe all conflicting constructible certificates, alarms, false accusations and forks."""
        return [*self._find_conflicts(), *self.alarms, *self._find_false_accusations(), *self._find_forks()]

    def _find_conflicts(self) -> Iterator[str]:
        certified = {(proof.kind, proof.view, proof.digest) for proof in self.make_certificates()}
        for kind, view, digest in certified:
            if any((kind, view) == other[:2] and digest < other[2] for other in certified):
                yield f"two {kind.name} of view {view}"
        for kind, view, _ in certified:
            if kind is FINALIZE and (NULLIFY, view, ZERO) in certified:
                yield f"finalization and nullification of view {view}"
        for kind, view, digest in certified:
            if kind is FINALIZE and (NOTARIZE, view, digest) not in certified:
                yield f"finalization without notarization in view {view}"

    def _find_false_accusations(self) -> Iterator[str]:
        blamed = {signer for (_, signer, _), is_valid in self.proven.items() if is_valid}
        for signer in sorted(blamed - {BYZANTINE}):
            yield f"correct validator {signer} is proven faulty"

    def _find_forks(self) -> Iterator[str]:
        heights = {height for validator in self.validators for height in validator.final}
        for height in heights:
            digests = {validator.final[height] for validator in self.validators if height in validator.final}
            if len(digests) > 1:
                yield f"two final blocks at height {height}"
