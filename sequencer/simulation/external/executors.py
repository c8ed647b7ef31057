"""Drive the product's executor code in an external-rollup case (A9, A13, A14).

Executors follow the log with a lag, sign speculative verdicts and gossip them. A validator's verdict pool assembles the
votes into certificates, which the log generator puts into later blocks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from sequencer.interop.attestation_pool import AttestationPool
from sequencer.interop.attester import Attester
from sequencer.replica.config import ExecutorIdentity
from sequencer.simulation.external.economy import EXECUTOR_SIGNERS, EXECUTORS, VERIFIER
from sequencer.simulation.external.network import Items, Network, make_lie
from sequencer.simulation.external.nodes import Node
from sequencer.types.attestation import Attestation, ExecutorVote, VerdictAttestation
from sequencer.types.block import BlockHeader
from sequencer.types.outcome import ItemResult, Rejection, Status
from sequencer.types.primitives import Digest, Height, RollupId

MAX_GOSSIP_ROUNDS = 6
"""Maximum rounds of gossip between two blocks. One rollup's vote can trigger a new vote by another."""


class Newest:
    """Forwards a verdict pool's queries to a node's current execution engine, which is replaced on restart."""

    def __init__(self, node: Node) -> None:
        self._node = node

    @property
    def height(self) -> Height:
        return self._node.executor.height

    def check_certificate(self, statement: Attestation) -> Rejection | None:
        return self._node.executor.check_certificate(statement)

    def get_decided_status(self, bundle_id: Digest) -> Status | None:
        return self._node.executor.get_decided_status(bundle_id)

    def get_deadline(self, item_id: Digest) -> Height | None:
        return self._node.executor.get_deadline(item_id)

    def is_assumption_final(self, bundle_id: Digest, rollup: RollupId) -> bool:
        return self._node.executor.is_assumption_final(bundle_id, rollup)


class ExecutorSet:
    """The three executors of one rollup, which share a node. One is Byzantine, or two if the rollup is compromised."""

    def __init__(self, network: Network, rollup: RollupId) -> None:
        genesis, shape = network.genesis, network.shape
        self.rollup = rollup
        self._network = network
        self.node = Node(genesis, (rollup,))
        self.pool = AttestationPool(genesis, VERIFIER, Newest(self.node), rollup, has_lane=False)
        self._honest_count = EXECUTORS - (2 if rollup in shape.liars else 1)
        self._attesters = [
            Attester(ExecutorIdentity(rollup, index, EXECUTOR_SIGNERS[rollup, index]), genesis, self.node.executor)
            for index in range(EXECUTORS)
        ]
        self._lag = shape.lags[rollup - 1]
        self._waiting: list[tuple[BlockHeader, Items]] = []
        self._voted: set[Digest] = set()

    def hear_block(self, header: BlockHeader, items: Items) -> None:
        """Queue a finalized block for execution."""
        self._waiting.append((header, items))

    def catch_up(self) -> None:
        """Execute queued blocks until only the configured lag remains."""
        while len(self._waiting) > self._lag:
            header, items = self._waiting.pop(0)
            executed = self.node.execute(header, items)
            self.pool.on_executed(decision.item_id for decision in executed.decisions)
            for attester in self._attesters:
                attester.on_executed(executed, [checked for _, checked in items], header.time_ms)

    def take_votes(self) -> list[ExecutorVote]:
        """Return the new votes of all three executors."""
        votes = [vote for attester in self._attesters for vote in attester.sign_due_votes(self.pool, has_heard=True)]
        for vote in votes:
            if vote.executor == 0 and isinstance(vote.attestation, VerdictAttestation):
                self._network.counts["re-votes"] += vote.attestation.bundle_id in self._voted
                self._voted.add(vote.attestation.bundle_id)
        return [self._falsify(vote) for vote in votes]

    def _falsify(self, vote: ExecutorVote) -> ExecutorVote:
        """Replace a Byzantine executor's vote with a false one."""
        if vote.executor < self._honest_count:
            return vote
        return self._network.sign(make_lie(vote.attestation), vote.executor)


class Executors:
    """The executors of all external rollups. On construction, they replace the generator's oracle executors."""

    def __init__(self, network: Network, validator: Node) -> None:
        self._network = network
        self._groups = [ExecutorSet(network, rollup) for rollup in sorted(network.shape.split)]
        self._pool = AttestationPool(network.genesis, VERIFIER, Newest(validator), None, has_lane=True)
        network.voters = self
        network.followers.append(self.on_block)

    def on_block(self, header: BlockHeader, items: Items, results: Sequence[ItemResult]) -> None:
        """Let the running executors process the block and exchange votes."""
        self._pool.on_executed(decision.item_id for decision in self._network.reference.rulings)
        for group in self._groups:
            group.hear_block(header, items)
        running = [group for group in self._groups if group.rollup not in self._network.crashed]
        for group in running:
            group.catch_up()
        for _ in range(MAX_GOSSIP_ROUNDS):
            votes = [vote for group in running for vote in group.take_votes()]
            self._pool.on_votes(votes)
            for group in running:
                group.pool.on_votes(votes)
            if not votes:
                break

    def take(self, should_include: Callable[[], bool]) -> list[bytes]:
        """Return the pool's encoded certificates, calling `should_include` once for each."""
        return [wanted.item for wanted in self._pool.get_candidates() if should_include()]
