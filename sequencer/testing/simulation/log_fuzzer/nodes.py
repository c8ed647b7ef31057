"""Execute a random log on several execution engines and compare each with the reference interpreter.

The nodes execute different subsets of the external rollups, but must reach the same decisions and commitments (A8, A11,
A12, E2).
"""

from collections.abc import Iterable

from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from sequencer.execution.engine.startup import restore_engine, start_engine
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.outcome import ItemResult
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.divergence import (
    BlockExecution,
    Divergence,
    find_divergence,
    find_wrong_result,
    read_execution,
)
from sequencer.testing.simulation.log_fuzzer.checks import require
from sequencer.testing.simulation.log_fuzzer.log import DrawnBlock, Items
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer_spec.execution.vm import State

SLICE_SIZES = (3, 1, 1_000)
"""The work that each node does in one step, on which no result may depend."""


class ExecutionNode:
    """An execution engine that runs the embedded rollups and the external rollups in `runs`."""

    block: ExecutedBlock
    """The result of the latest `execute`."""

    def __init__(self, genesis: Genesis, runs: Iterable[RollupId]) -> None:
        self.genesis = genesis
        self.own_external_rollups = frozenset(runs)
        self.engine = start_engine(genesis, self.own_external_rollups)

    def execute(self, header: BlockHeader, items: Items, slice_size: int = 3) -> ExecutedBlock:
        """Execute one block, in slices."""
        self.engine.begin(header, items)
        while not self.engine.step(slice_size):
            pass
        self.block = self.engine.finish()
        return self.block

    def restart(self) -> None:
        """Replace the engine with one restored from a snapshot."""
        snapshot = take_snapshot(self.engine.state)
        header = self.engine.state.header
        if not self.own_external_rollups:
            # State sync verifies snapshots in the same way (R2g).
            verify_snapshot(snapshot, self.engine.state.commitment)
        self.engine = restore_engine(self.genesis, snapshot, header, self.own_external_rollups)

    def get_states(self) -> dict[RollupId, State]:
        """Return the full state of each rollup that this node executes."""
        return {
            rollup: dict(self.engine.state.latest.get_state(rollup).get_entries())
            for rollup in sorted(self.engine.state.latest.local_rollups)
        }


class NodeChecker:
    """Runs nodes that execute none, some and all of the external rollups, and checks them after every block."""

    def __init__(self, genesis: Genesis, reference: ReferenceInterpreter) -> None:
        self._genesis = genesis
        self._reference = reference
        external = [rollup.id for rollup in genesis.rollups if rollup.is_external]
        self._nodes = [ExecutionNode(genesis, subset) for subset in ((), external[::2], external)]

    def check_block(self, block: DrawnBlock, results: tuple[ItemResult, ...]) -> None:
        """Execute the block that the reference interpreter has just applied with these results."""
        if block.follows_restart:
            self._nodes[block.header.height % len(self._nodes)].restart()
        first = self._nodes[0]
        for node, slice_size in zip(self._nodes, SLICE_SIZES, strict=True):
            node.execute(block.header, block.items, slice_size)
            _require_same_commitment(first, node)
            require(node.block.decisions == first.block.decisions, "A8", "decisions differ between nodes")
        self._compare_block(first.block, results)
        for node in self._nodes:
            self._compare_node(node)
        if block.items:  # This hashes every state, which is too slow for a long run of empty blocks.
            _require_none(self._reference.compare(read_execution("the node", first.block, first.engine)))

    def _compare_block(self, block: ExecutedBlock, results: tuple[ItemResult, ...]) -> None:
        _require_none(find_wrong_result(results, block.results))
        expected_decisions = list(self._reference.decisions)
        decided = [
            (
                decision.item_id,
                decision.ordered_height,
                decision.ordered_index,
                decision.status,
                decision.reason,
                decision.fee,
            )
            for decision in block.decisions
        ]
        for one, other in zip(decided, expected_decisions, strict=False):
            detail = f"decided {one[0].hex()[:8]} {one[1:]}, should be {other.item_id.hex()[:8]} {other[1:]}"
            require(one == tuple(other), "A8", detail)
        require(
            len(decided) == len(expected_decisions),
            "A8",
            f"{len(decided)} decisions, should be {len(expected_decisions)}",
        )
        outcomes = sorted((item_id, status, reason) for item_id, _, _, status, reason, _ in decided)
        require(
            [(leaf.bundle_id, leaf.status, leaf.abort_reason) for leaf in block.outcomes] == outcomes,
            "A8",
            "outcomes differ",
        )

    def _compare_node(self, node: ExecutionNode) -> None:
        """Compare a node's state, suspensions and resolved heights with the reference, and check its pending table."""
        reference = self._reference
        states = node.get_states()
        for rollup in states:
            require(rollup not in reference.frozen, "A12", f"frozen rollup {rollup} is still being executed")
        _require_none(reference.compare(BlockExecution("the node", states)))
        for listed in self._genesis.rollups:
            is_running = listed.id in states or listed.id not in node.own_external_rollups
            require(is_running or listed.id in reference.frozen, "A12", f"rollup {listed.name} is frozen without cause")
            suspended = listed.id in reference.suspended
            require(
                node.engine.state.system.is_suspended(listed.id) == suspended,
                "A13",
                f"wrong suspension of {listed.name}",
            )
            height = reference.get_resolved_height(listed.id)
            require(
                node.engine.state.latest.get_resolved_height(listed.id) == height,
                "A11",
                f"wrong resolved height of {listed.name}",
            )
        for dispute in node.engine.state.audits.disputes:
            for verdict in dispute.certificate.verdicts:
                is_false = (verdict.bundle_id, verdict.rollup) in reference.false_verdicts
                require(is_false, "A12", f"a true verdict on {verdict.bundle_id.hex()} is disputed")
        system = dict(node.engine.state.latest.get_state(SYSTEM_NAMESPACE).get_entries())
        _require_none(reference.compare(BlockExecution("the node", {SYSTEM_NAMESPACE: system})))
        try:
            node.engine.working.table.check_invariants()
        except AssertionError as error:
            require(False, "A8", str(error))


def _require_none(divergence: Divergence | None, rule: str = "") -> None:
    if divergence is not None:
        require(False, rule or divergence.rule, divergence.detail)


def _require_same_commitment(first: ExecutionNode, other: ExecutionNode) -> None:
    if first.engine.state.commitment != other.engine.state.commitment:
        expected = read_execution("the first node", first.block, first.engine)
        actual = read_execution("another node", other.block, other.engine)
        _require_none(find_divergence(first.engine.state.height, expected, actual, first.genesis), rule="E2")
