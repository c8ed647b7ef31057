"""Compare the blocks of continuations with each other and with the reference interpreter's (I30)."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.evidence import Evidence
from sequencer.protocol.chain.genesis import Genesis, ItemRules
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.items.item import CheckedItem, ClientItem, check_item, check_plaintext
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.primitives import Digest, Epoch, Height
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.divergence import (
    Divergence,
    Execution,
    find_divergence,
    find_wrong_result,
    read_execution,
)
from sequencer.testing.simulation.checkers.history import CONTINUATION_HEIGHT, RunHistory
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.vms import replay


class ContinuationChecker(Observer):
    """Observes the nodes of all clusters of one seed."""

    def __init__(self, history: RunHistory, verifier: Verifier, exported_height: Height) -> None:
        """Bring a reference interpreter to the state that was exported from the original network."""
        self.on_finalize_vote: Callable[[SimulatedNode, Epoch], None] | None = None
        self._history = history
        self._verifier = verifier
        self._blocks: dict[Height, tuple[FinalizedBlock, ExecutedBlock]] = {}
        self._executions: dict[Height, Callable[[], Execution]] = {}
        """Reads the result of the node that executed each of those blocks first."""
        self._checked: dict[tuple[bytes, Digest, bytes], CheckedItem] = {}
        self._admitted: set[Digest] = set()
        self._height = 0
        self._reference: ReferenceInterpreter = ReferenceInterpreter(
            history.genesis,
            lambda item, bundle: check_plaintext(item, bundle, self._reference.network.item_rules, verifier),
            replay,
        )
        for height in range(1, exported_height + 1):
            self._apply(history.log[height])

    @property
    def newest_height(self) -> Height:
        """The highest block that a node of the current cluster has executed."""
        return max(self._blocks, default=0)

    def forget_blocks(self) -> None:
        """Prepare for a new cluster, which may repeat the heights above its export."""
        self._blocks.clear()

    def check_item(self, item: bytes, rules: ItemRules) -> CheckedItem:
        """Apply the stateless checks, once for all nodes."""
        key = (item, rules.genesis_hash, rules.directory_digest)
        if key not in self._checked:
            self._checked[key] = check_item(item, rules, self._verifier)
        return self._checked[key]

    def _apply(self, block: FinalizedBlock) -> tuple[ItemResult, ...]:
        rules = self._reference.network.item_rules
        self._height = block.header.height
        items = [
            (item, self.check_item(item, rules)) for batch in block.batches for item in decode_payload(batch.payload)
        ]
        results = self._reference.apply(block.header, items, block.shares)
        signed = {checked.id for _, checked in items if isinstance(checked, ClientItem)}
        admitted = signed.intersection(result.item_id for result in results if result.status is not Status.INADMISSIBLE)
        if not self._admitted.isdisjoint(admitted):
            self.report("a transaction has run again")
        self._admitted |= admitted
        return results

    def compare(self, genesis: Genesis, last: Height) -> None:
        """Apply a continuation's blocks up to `last`. Hashing the state is slow, so only two commitments count."""
        if self._history.has_failed:
            return None
        assert genesis.predecessor is not None
        parent = genesis.predecessor.commitment
        self._reference.upgrade(genesis)
        for height in range(first := parent.height + 1, last + 1):
            block, executed = self._blocks[height]
            if divergence := find_wrong_result(self._apply(block), executed.results):
                return self._report_divergence(divergence, height)
            if (
                height in (first, last)
                and self._reference.compute_commitment_digest(parent.digest) != executed.commitment.digest
            ):
                divergence = self._reference.compare(self._executions[height]())
                divergence = divergence or Divergence("E2", "the commitment does not link to the previous one")
                # The first block shows the changes that resuming has made to the exported state.
                return self._report_divergence(divergence, height, rule="U4" if height == first else "")
            parent = executed.commitment
        return None

    def report(self, problem: str) -> None:
        """End the run with a violation."""
        self._history.report_shared("I30", self._height, f"in a continuation, {problem}")
        self._history.has_failed = True

    def _report_divergence(self, divergence: Divergence, height: Height, rule: str = "") -> None:
        detail = f"in a continuation, {divergence.detail}"
        self._history.report_divergence(divergence._replace(detail=detail), height, rule=rule, unit=CONTINUATION_HEIGHT)
        self._history.has_failed = True

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        engine = None if node.replica is None else node.replica.engine
        read = partial(read_execution, f"node {node.index}", block, engine)
        if (height := block.header.height) not in self._blocks:
            self._blocks[height] = node.store.durable.blocks[height], block
            self._executions[height] = read
            if engine is not None:
                self._check_deadlines(engine)
        elif self._blocks[height][1].commitment.genesis_hash != block.commitment.genesis_hash:
            self._history.report_shared("U1", height, "blocks are final under two geneses", CONTINUATION_HEIGHT)
            self._history.has_failed = True
        elif self._blocks[height][1].commitment != block.commitment:
            divergence = find_divergence(height, self._executions[height](), read(), self._reference.network)
            assert divergence is not None
            self._report_divergence(divergence, height, rule="E2")

    def _check_deadlines(self, engine: ExecutionEngine) -> None:
        """Require that no deadline has passed, and that no item on an embedded rollup is blocked for too long (A25)."""
        undecided = {item.id: item for item in engine.pending if item.status is Status.PENDING}
        blockers = {
            ancestor
            for item in undecided.values()
            for participant in item.participants
            if participant.rollup not in engine.genesis.item_rules.executor_sets
            for ancestor, _, _ in participant.ancestors
        }
        for item_id in undecided:
            ticks_left = (engine.get_deadline(item_id) or 0) - engine.height
            if ticks_left <= 0:
                self.report(f"item {item_id.hex()[:8]} has outlived its deadline")
            elif item_id in blockers and ticks_left > engine.genesis.blocking_ticks:
                self.report(f"item {item_id.hex()[:8]} may block another one for {ticks_left} more ticks")

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if not isinstance(message, Vote):
            return
        if node.config.last_epoch is not None and message.epoch > node.config.last_epoch:
            self.report(f"node {node.index} has voted after its last epoch")
        elif message.kind is VoteKind.FINALIZE and self.on_finalize_vote is not None:
            self.on_finalize_vote(node, message.epoch)

    def on_evidence(self, node: SimulatedNode, evidence: Evidence) -> None:
        self.report(f"node {node.index} has evidence against a correct validator")

    def on_banned(self, node: SimulatedNode, peer: int, reason: str) -> None:
        self.report(f"node {node.index} has banned node {peer}: {reason}")

    def on_alarm(self, node: SimulatedNode, reason: str) -> None:
        self.report(f"node {node.index} has raised an alarm: {reason}")

    def on_error(self, node: SimulatedNode, error: SequencerError) -> None:
        self.report(f"node {node.index} has stopped: {error}")


def has_lasting_blocker(reference: ReferenceInterpreter) -> bool:
    """Return whether an item blocks another on an embedded rollup for longer than the lowest blocking limit (A25)."""
    limit = reference.tick + 1 + reference.genesis.min_decide_within
    return any(
        parent.is_undecided and parent.deadline > limit
        for entry in reference.undecided
        for rollup, parents in entry.parents.items()
        if rollup not in reference.rollups.external
        for parent in parents
    )
