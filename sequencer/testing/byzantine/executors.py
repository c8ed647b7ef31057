"""Byzantine behaviours of executors.

Such an executor executes correctly, but changes, delays or withholds the attestations that it publishes. Outcomes
change only if enough executors of a rollup do so to form a certificate (A9, A12). The built-in forgeries depend only
on the genuine attestation, so colluding executors sign the same ones.
"""

import random
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import replace

from sequencer.execution.atomicity.pending_item import merge_access
from sequencer.execution.atomicity.versions import compute_early_assumption
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.host.effects import PublishExecutorVotes, StoreExecution
from sequencer.protocol.host.events import ExecutorVotesReceived, ItemsGossiped, ItemsSubmitted
from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.attestation import (
    Assertion,
    Attestation,
    BundleVerdict,
    ExecutorVote,
    RootAttestation,
    Verdict,
    VerdictList,
)
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.steps import L1_DESTINATION, Applied, Void
from sequencer.protocol.items.item import check_items
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import Digest
from sequencer.replica.executors.early_signer import MAX_EARLY_VERDICTS
from sequencer.replica.executors.identity import RollupNodeIdentity
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import BehaviourHost, Effect, Event

FORGED_REASON = "FALSE@legs[0].conditions[0]"
"""The reason given when a YES verdict is turned into NO."""
THIEF = (0xBAD).to_bytes(20)
STOLEN_GWEI = 10**9
MAX_REPLAYED_LISTS = 16
MAX_STALE_LISTS = 4


def invert(verdict: BundleVerdict) -> BundleVerdict:
    """Return the opposite verdict under the same assumption."""
    if verdict.verdict is Verdict.YES:
        return replace(verdict, verdict=Verdict.NO, reason=FORGED_REASON, outputs=())
    return replace(verdict, verdict=Verdict.YES, reason="")


def falsify(attestation: Attestation) -> Attestation:
    """Invert all verdicts, corrupt a state root, or move a heartbeat to a future height."""
    if isinstance(attestation, VerdictList):
        return replace(attestation, verdicts=tuple(map(invert, attestation.verdicts)))
    if isinstance(attestation, RootAttestation):
        return replace(attestation, state_root=bytes(byte ^ 0xFF for byte in attestation.state_root))
    return replace(attestation, height=attestation.height + 1_000)


def get_own_attestations(effect: Effect) -> tuple[Attestation, ...]:
    """Return the attestations that an executor's effect publishes, which are none for most effects."""
    if isinstance(effect, PublishExecutorVotes):
        return tuple(vote.attestation for vote in effect.votes)
    return ()


def is_early_list(vote: ExecutorVote) -> bool:
    """Return whether a vote is on a list of early verdicts (A14n)."""
    return isinstance(vote.attestation, VerdictList) and vote.attestation.is_early


class ExecutorBehaviour(Behaviour):
    """The honest behaviour of an executor. Subclasses override the hooks of `Behaviour` in order to deviate.

    Example:
        class SlowExecutor(ExecutorBehaviour):
            def on_effect(self, effect):
                if not get_own_attestations(effect):
                    return (effect,)
                self.perform(effect, delay_us=1_000_000)
                return ()
    """

    role = "executor"
    is_member_only = False
    forges = True
    """Whether validators may receive false attestations from it. The simulator then expects less of its rollup."""
    offers_false_state = False
    """Whether, in the simulator, it offers an empty state to the executors that download theirs (A49c)."""

    @property
    def identity(self) -> RollupNodeIdentity:
        """The executor's rollup and keys."""
        assert self.node.config.rollup_node is not None
        return self.node.config.rollup_node

    @property
    def engine(self) -> ExecutionEngine:
        """The replica's execution engine, which knows the height and the pending bundles."""
        assert self.node.replica is not None
        return self.node.replica.engine

    def attest(self, attestations: Iterable[Attestation]) -> PublishExecutorVotes:
        """Sign attestations with this executor's key, without validating them. Return the effect that gossips them.

        A node that has lost its seat goes on signing with its key of the genesis, if it has one.
        """
        assert self.node.replica is not None
        identity = self.node.replica.config.rollup_node or self.identity
        genesis = self.node.config.genesis
        seat = identity.find_seat(self.engine.state.amended_genesis) or identity.find_seat(genesis)
        if seat is None:
            return PublishExecutorVotes(())
        return PublishExecutorVotes(tuple(seat.sign(genesis.hash, attestation) for attestation in attestations))


class RewritingExecutor(ExecutorBehaviour):
    """Base class of behaviours that publish another attestation in place of each genuine one."""

    offers_false_state = True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        genuine = get_own_attestations(effect)
        forged = tuple(map(self.rewrite, genuine))
        if forged == genuine:
            return (effect,)
        self.record_fired()
        return (self.attest(forged),)

    def rewrite(self, attestation: Attestation) -> Attestation:
        """Return the attestation to sign in place of a genuine one."""
        return attestation


class FalseAttestations(RewritingExecutor):
    """Falsifies every attestation."""

    name = "false_attestations"

    def rewrite(self, attestation: Attestation) -> Attestation:
        return falsify(attestation)


class ForgedTransfers(RewritingExecutor):
    """Turns each NO into YES, and asserts that each void step has withdrawn `STOLEN_GWEI` to `THIEF`."""

    name = "forged_transfers"

    def rewrite(self, attestation: Attestation) -> Attestation:
        if isinstance(attestation, VerdictList):
            verdicts = tuple(replace(verdict, verdict=Verdict.YES, reason="") for verdict in attestation.verdicts)
            return replace(attestation, verdicts=verdicts)
        if not isinstance(attestation, Assertion):
            return attestation
        results = list(attestation.results)
        for index, result in enumerate(results):
            if isinstance(result, Void):
                payee = THIEF.rjust(32, b"\0")
                transfer = Transfer(
                    source=attestation.rollup,
                    destination=L1_DESTINATION,
                    asset=ETHER,
                    sender=payee,
                    to=payee,
                    amount=STOLEN_GWEI,
                    bundle_id=result.item_id,
                    leg=0,
                    operation=0,
                )
                results[index] = Applied(attestation.get_root(index), transfer)
        return replace(attestation, results=tuple(results))


class VerdictForger(RewritingExecutor):
    """Base class of behaviours that falsify some verdicts of each list, and nothing else."""

    def rewrite(self, attestation: Attestation) -> Attestation:
        if not isinstance(attestation, VerdictList):
            return attestation
        return replace(attestation, verdicts=tuple(map(self.forge_verdict, attestation.verdicts)))

    def forge_verdict(self, verdict: BundleVerdict) -> BundleVerdict:
        """Return the verdict to list in place of a genuine one."""
        raise NotImplementedError


class ForgedOutputs(VerdictForger):
    """Alters the outputs that legs on other rollups read."""

    name = "forged_outputs"

    def forge_verdict(self, verdict: BundleVerdict) -> BundleVerdict:
        return replace(verdict, outputs=tuple((leg, name, value ^ 1) for leg, name, value in verdict.outputs))


class ForgedSends(VerdictForger):
    """Approves sends that the signer cannot afford."""

    name = "forged_sends"

    def forge_verdict(self, verdict: BundleVerdict) -> BundleVerdict:
        pending = self.engine.state.items.get_pending(verdict.bundle_id)
        if verdict.verdict is Verdict.NO and pending and pending.bundle and pending.bundle.sends:
            return invert(verdict)
        return verdict


class EquivocatingExecutor(ExecutorBehaviour):
    """Sends every node another version of each list, in which about half of the verdicts are false.

    Where gossip reaches all nodes, it publishes one such version and then the true one.
    """

    name = "equivocating_executor"

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        genuine = get_own_attestations(effect)
        if not genuine:
            return (effect,)
        if not self.node.vote_recipients:
            forged = self._forge_for(0, genuine)
            return (effect,) if forged == genuine else (self.attest(forged), effect)
        for recipient in self.node.vote_recipients:
            self.node.send_votes(recipient, self.attest(self._forge_for(recipient, genuine)).votes)
        return ()

    def _forge_for(self, recipient: int, genuine: tuple[Attestation, ...]) -> tuple[Attestation, ...]:
        forged = tuple(_invert_half(attestation, recipient) for attestation in genuine)
        if forged != genuine:
            self.record_fired()
        return forged


def _invert_half(attestation: Attestation, recipient: int) -> Attestation:
    if not isinstance(attestation, VerdictList):
        return attestation
    verdicts = []
    for verdict in attestation.verdicts:
        # Colluding executors must tell a node the same lie, or it would not believe them.
        is_false = random.Random(f"{recipient}/{verdict.bundle_id.hex()}").random() < 0.5
        verdicts.append(invert(verdict) if is_false else verdict)
    return replace(attestation, verdicts=tuple(verdicts))


class ReplayedLists(ExecutorBehaviour):
    """Gossips recent lists again after every block, in a random order. They include those of other executors."""

    name = "replayed_lists"
    forges = False

    def __init__(self, node: BehaviourHost, rng: random.Random) -> None:
        super().__init__(node, rng)
        self._lists: deque[ExecutorVote] = deque(maxlen=MAX_REPLAYED_LISTS)

    def on_event(self, event: Event) -> bool:
        if isinstance(event, ExecutorVotesReceived):
            self._remember(event.votes)
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, PublishExecutorVotes):
            self._remember(effect.votes)
        elif isinstance(effect, StoreExecution) and (replayed := self.rng.sample(self._lists, len(self._lists) // 2)):
            self.record_fired()
            return (effect, PublishExecutorVotes(tuple(replayed)))
        return (effect,)

    def _remember(self, votes: Sequence[ExecutorVote]) -> None:
        for vote in votes:
            if isinstance(vote.attestation, VerdictList) and vote not in self._lists:
                self._lists.append(vote)


class WithheldLists(ExecutorBehaviour):
    """Leaves some verdicts out of each list, and sends its votes to only half of the nodes.

    Where gossip reaches all nodes, it publishes its votes half of the time.
    """

    name = "withheld_lists"
    forges = False

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        genuine = get_own_attestations(effect)
        if not genuine:
            return (effect,)
        self.record_fired()
        shortened = self.attest(map(self._shorten, genuine))
        recipients = self.node.vote_recipients
        if not recipients:
            return (shortened,) if self.rng.random() < 0.5 else ()
        for recipient in self.rng.sample(recipients, len(recipients) // 2):
            self.node.send_votes(recipient, shortened.votes)
        return ()

    def _shorten(self, attestation: Attestation) -> Attestation:
        if not isinstance(attestation, VerdictList):
            return attestation
        count = self.rng.randint(1, len(attestation.verdicts))
        return replace(attestation, verdicts=tuple(self.rng.sample(attestation.verdicts, count)))


class LateVerdicts(ExecutorBehaviour):
    """Withholds each list until one to three ticks before one of its bundles could time out."""

    name = "late_verdicts"
    forges = False
    _withheld: tuple[ExecutorVote, ...] = ()

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, PublishExecutorVotes):
            if any(map(self._can_wait, effect.votes)):
                self.record_fired()
            return self._publish_due(effect.votes)
        if isinstance(effect, StoreExecution):
            return (effect, *self._publish_due(()))
        return (effect,)

    def _publish_due(self, new_votes: tuple[ExecutorVote, ...]) -> tuple[Effect, ...]:
        votes = (*self._withheld, *new_votes)
        self._withheld = tuple(filter(self._can_wait, votes))
        due = tuple(vote for vote in votes if not self._can_wait(vote))
        return (PublishExecutorVotes(due),) if due else ()

    def _can_wait(self, vote: ExecutorVote) -> bool:
        if not isinstance(vote.attestation, VerdictList):
            return False
        deadlines = (self.engine.state.get_deadline(verdict.bundle_id) for verdict in vote.attestation.verdicts)
        return self.engine.state.height + 1 + vote.attestation.height % 3 < min(filter(None, deadlines), default=0)


class StaleEarlyVerdicts(ExecutorBehaviour):
    """Withholds each early list until after the next block, and repeats it after later ones, when it may be stale."""

    name = "stale_early_verdicts"
    forges = False

    def __init__(self, node: BehaviourHost, rng: random.Random) -> None:
        super().__init__(node, rng)
        self._lists: deque[ExecutorVote] = deque(maxlen=MAX_STALE_LISTS)

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, PublishExecutorVotes) and any(map(is_early_list, effect.votes)):
            self._lists.extend(filter(is_early_list, effect.votes))
            return _omit_early_lists(effect)
        if isinstance(effect, StoreExecution) and self._lists:
            self.record_fired()
            return (effect, *(PublishExecutorVotes((vote,)) for vote in self._lists))
        return (effect,)


class FalseEarlyVerdicts(ExecutorBehaviour):
    """Signs an early YES at the current version on every bundle of which it hears, without running its legs.

    Some of its lists have a group or a revision that no correct executor uses.
    """

    name = "false_early_verdicts"

    def on_event(self, event: Event) -> bool:
        if not isinstance(event, ItemsSubmitted | ItemsGossiped) or self.node.replica is None:
            return True
        state = self.engine.state
        rollup = self.identity.rollup
        verdicts: dict[Digest, BundleVerdict] = {}
        for item in check_items(event.items, state.amended_genesis.item_rules, self.node.config.verifier):
            if isinstance(item, SignedBundle) and rollup in item.bundle.rollups and len(verdicts) < MAX_EARLY_VERDICTS:
                access = merge_access(item.bundle, rollup, None)
                assumption = compute_early_assumption(state.system.journal, rollup, access)
                verdicts[item.id] = BundleVerdict(rollup, item.id, Verdict.YES, "", (), assumption)
        if verdicts:
            self.record_fired()
            group, revision = self.rng.choice(((0, 0), (0, 0), (0, 1), (1, 0)))
            self.perform(self.attest([VerdictList(rollup, 0, group, revision, tuple(verdicts.values()))]))
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, PublishExecutorVotes) and any(map(is_early_list, effect.votes)):
            return _omit_early_lists(effect)
        return (effect,)


def _omit_early_lists(effect: PublishExecutorVotes) -> tuple[Effect, ...]:
    others = tuple(vote for vote in effect.votes if not is_early_list(vote))
    return (PublishExecutorVotes(others),) if others else ()
