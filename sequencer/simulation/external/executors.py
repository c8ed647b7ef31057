"""Drive the product's executor code in an external-rollup case (A9, A13, A14).

Executors follow the log with a lag, sign speculative verdicts and gossip them. A validator's verdict pool assembles the
votes into certificates, which the log generator puts into later blocks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from sequencer.interop.attestation_pool import AttestationPool
from sequencer.interop.attester import Attester, ExecutorIdentity
from sequencer.simulation.external.generator import Items, LogGenerator, falsify
from sequencer.simulation.external.nodes import ExecutionNode
from sequencer.simulation.external.workload import EXECUTOR_SIGNERS, EXECUTORS, VERIFIER
from sequencer.types.attestation import Attestation, ExecutorVote, VerdictAttestation
from sequencer.types.block import BlockHeader
from sequencer.types.outcome import ItemResult, Rejection, Status
from sequencer.types.primitives import Digest, Height, RollupId

MAX_GOSSIP_ROUNDS = 6
"""Maximum rounds of gossip between two blocks. One rollup's vote can trigger a new vote by another."""


class EngineProxy:
    """Forwards a verdict pool's queries to a node's current execution engine, which is replaced on restart."""

    def __init__(self, node: ExecutionNode) -> None:
        self._node = node

    @property
    def height(self) -> Height:
        return self._node.engine.height

    def check_certificate(self, attestation: Attestation) -> Rejection | None:
        return self._node.engine.check_certificate(attestation)

    def get_decided_status(self, bundle_id: Digest) -> Status | None:
        return self._node.engine.get_decided_status(bundle_id)

    def get_deadline(self, item_id: Digest) -> Height | None:
        return self._node.engine.get_deadline(item_id)

    def is_assumption_final(self, bundle_id: Digest, rollup: RollupId) -> bool:
        return self._node.engine.is_assumption_final(bundle_id, rollup)


class ExecutorGroup:
    """The three executors of one rollup, which share a node. One is Byzantine, or two if the rollup is compromised."""

    def __init__(self, generator: LogGenerator, rollup: RollupId) -> None:
        genesis, config = generator.genesis, generator.config
        self.rollup = rollup
        self._generator = generator
        self.node = ExecutionNode(genesis, (rollup,))
        self.pool = AttestationPool(genesis, VERIFIER, EngineProxy(self.node), rollup, has_lane=False)
        self._honest_count = EXECUTORS - (2 if rollup in config.compromised else 1)
        self._attesters = [
            Attester(ExecutorIdentity(rollup, index, EXECUTOR_SIGNERS[rollup, index]), genesis, self.node.engine)
            for index in range(EXECUTORS)
        ]
        self._lag = config.lags[rollup - 1]
        self._waiting: list[tuple[BlockHeader, Items]] = []
        self._voted: set[Digest] = set()

    def on_block(self, header: BlockHeader, items: Items) -> None:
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

    def drain_votes(self) -> list[ExecutorVote]:
        """Return the new votes of all three executors."""
        votes = [
            vote for attester in self._attesters for vote in attester.sign_due_votes(self.pool, verdicts_changed=True)
        ]
        for vote in votes:
            if vote.executor == 0 and isinstance(vote.attestation, VerdictAttestation):
                self._generator.counts["re-votes"] += vote.attestation.bundle_id in self._voted
                self._voted.add(vote.attestation.bundle_id)
        return [self._falsify(vote) for vote in votes]

    def _falsify(self, vote: ExecutorVote) -> ExecutorVote:
        """Replace a Byzantine executor's vote with a false one."""
        if vote.executor < self._honest_count:
            return vote
        return self._generator.sign(falsify(vote.attestation), vote.executor)


class Executors:
    """The executors of all external rollups. On construction, they replace the generator's oracle executors."""

    def __init__(self, generator: LogGenerator, validator: ExecutionNode) -> None:
        self._generator = generator
        self._groups = [ExecutorGroup(generator, rollup) for rollup in sorted(generator.config.external)]
        self._pool = AttestationPool(generator.genesis, VERIFIER, EngineProxy(validator), None, has_lane=True)
        generator.voters = self
        generator.listeners.append(self.on_block)

    def on_block(self, header: BlockHeader, items: Items, results: Sequence[ItemResult]) -> None:
        """Let the running executors process the block and exchange votes."""
        self._pool.on_executed(decision.item_id for decision in self._generator.reference.decisions)
        for group in self._groups:
            group.on_block(header, items)
        running = [group for group in self._groups if group.rollup not in self._generator.crashed]
        for group in running:
            group.catch_up()
        for _ in range(MAX_GOSSIP_ROUNDS):
            votes = [vote for group in running for vote in group.drain_votes()]
            self._pool.on_votes(votes)
            for group in running:
                group.pool.on_votes(votes)
            if not votes:
                break

    def select_certificates(self, should_include: Callable[[], bool]) -> list[bytes]:
        """Return the pool's encoded certificates, calling `should_include` once for each."""
        return [wanted.item for wanted in self._pool.get_candidates() if should_include()]
