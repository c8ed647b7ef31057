"""Execute finalized blocks, in slices, and go on from snapshots.

begin → step … step → finish. Queries see the state after the last `finish`, never half a block.

Read from the genesis what execution starts from: rules, states and rows of height 0.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from pyrsistent import PMap, pmap

from sequencer.errors import LocalError
from sequencer.execution.atomicity import system_state
from sequencer.execution.atomicity.coordinator import Coordinator
from sequencer.execution.atomicity.decisions import DecidedHeight
from sequencer.execution.atomicity.outcome import ExecutionConfig
from sequencer.execution.atomicity.pending_table import restore_table
from sequencer.execution.atomicity.runner import BundleRunner
from sequencer.execution.engine.block_run import BlockRun
from sequencer.execution.engine.commitments import (
    EMPTY_ROOT,
    make_commitment,
    make_execution_entry,
    make_genesis_commitment,
    make_genesis_execution_entries,
)
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.engine.explanations import DryRunResult, get_failures
from sequencer.execution.engine.history import StateVersion
from sequencer.execution.engine.snapshot import EngineSnapshot, NamespaceSnapshot, read_snapshot
from sequencer.execution.messaging.outbox import OutboxTracker
from sequencer.execution.vm.builtin.assets import verify_genesis_assets
from sequencer.execution.vm.builtin.conditions import BlockContext
from sequencer.execution.vm.builtin.interpreter import get_operations
from sequencer.state.journal import Journal
from sequencer.state.state_tree import StateTree, build_tree
from sequencer.types.attestation import Attestation
from sequencer.types.block import BlockHeader
from sequencer.types.bundle import Bundle
from sequencer.types.commitment import is_checkpoint_block
from sequencer.types.cross_rollup import MessageDelivery
from sequencer.types.executed import ExecutedBlock
from sequencer.types.genesis import Genesis, RollupKind
from sequencer.types.item import CheckedItem
from sequencer.types.outcome import OutcomeLeaf, Rejection
from sequencer.types.primitives import SYSTEM_NAMESPACE, Digest, Height, RollupId


def make_execution_config(genesis: Genesis) -> ExecutionConfig:
    """Return kinds, names and machines of a network; raises `LocalError` for an unknown machine."""
    return ExecutionConfig(
        {rollup.id: rollup.kind is RollupKind.EXTERNAL for rollup in genesis.rollups},
        {rollup.id: rollup.name for rollup in genesis.rollups},
        {rollup.id: get_operations(rollup.vm) for rollup in genesis.rollups},
        genesis.parameters,
        genesis.item_rules.min_decide_within,
    )


def make_genesis_states(genesis: Genesis) -> PMap[RollupId, StateTree]:
    """Return every namespace's state at height 0, also of rollups that others execute.

    Raises `LocalError` for assets that a network cannot have.
    """
    verify_genesis_assets(genesis)
    states = {SYSTEM_NAMESPACE: build_tree(system_state.make_genesis_entries(genesis))}
    states.update((rollup.id, build_tree(rollup.state)) for rollup in genesis.rollups)
    return pmap(states)


def select_states(
    rules: ExecutionConfig, states: PMap[RollupId, StateTree], runs: Collection[RollupId]
) -> PMap[RollupId, StateTree]:
    """Return the states of the system, of native rollups and of those in `runs`; raises `LocalError` for others."""
    for rollup in sorted(runs):
        if not rules.is_external.get(rollup, False):
            raise LocalError(f"rollup {rollup} is no split rollup of this network")
    return pmap({key: state for key, state in states.items() if not rules.is_external.get(key, False) or key in runs})


MAX_DRY_RUN_BACKLOG = 2_048
"""Work that may wait for `check_bundle` to answer while a block is under way: taking it in once more takes 70 ms."""
NO_ROLLUPS: frozenset[RollupId] = frozenset()


class ExecutionEngine(ExecutedState):
    """The state machine above the log: every outcome, and the states of native and some split rollups."""

    def __init__(self, genesis: Genesis, runs: frozenset[RollupId] = NO_ROLLUPS) -> None:
        """Start at height 0 and execute the split rollups in `runs` too.

        Raises `LocalError` for a network that this version cannot execute.
        """
        states = make_genesis_states(genesis)
        rows = make_genesis_execution_entries(states)
        commitment = make_genesis_commitment(genesis, rows)
        local = select_states(make_execution_config(genesis), states, runs)
        own = {row.namespace: row for row in rows if row.namespace in runs}
        version = StateVersion(genesis.header, commitment, rows, local, (), own)
        self._set_up(genesis, version, (DecidedHeight(commitment, ()),), runs)

    def _set_up(
        self, genesis: Genesis, version: StateVersion, decided: Iterable[DecidedHeight], wanted: frozenset[RollupId]
    ) -> None:
        super().__init__(make_execution_config(genesis), version, decided, wanted)
        self._genesis = genesis
        self._run: BlockRun | None = None
        self._coordinator = self._make_automaton()
        self._coordinator.resume()
        self._shown_height = self.height
        """Newest height above which the automaton was shown the next block."""
        self._waiting_work = 0
        """Of what was not settled when the block began; `check_bundle` has to take it in once more."""
        self._spare: tuple[Height, Coordinator] | None = None
        self.outboxes = OutboxTracker(version.states, self._rules.is_external, self.height, self.get_system_value)
        """Messages between rollups, as of the newest executed block."""

    def _make_automaton(self) -> Coordinator:
        """Return an automaton that stands after the newest executed block; to go on it must `resume`."""
        newest, rules = self._newest, self._rules
        table = restore_table(rules.is_external, newest.pending, rules.parameters)
        certified = {row.namespace: row for row in newest.entries if rules.is_external.get(row.namespace, False)}
        automaton = Coordinator(rules, self._window, BundleRunner(rules.machines), table, certified)
        self._show_next_block(automaton)
        return automaton

    def _look_ahead(self) -> None:
        """Show the automaton what could come next, once per height: what is asked of it then changes nothing."""
        if self._shown_height != self.height:
            self._shown_height = self.height
            self._show_next_block(self._coordinator)

    def _show_next_block(self, automaton: Coordinator) -> None:
        """Let the automaton look at what could come next, on journals that are thrown away."""
        journals = {namespace: Journal(state) for namespace, state in self._newest.states.items()}
        automaton.begin(BlockContext(self.height + 1, self.header.time_ms + 1), journals)

    @classmethod
    def restore(
        cls, genesis: Genesis, snapshot: bytes, header: BlockHeader, runs: frozenset[RollupId] = NO_ROLLUPS
    ) -> ExecutionEngine:
        """Continue after `header`; raises `StoreError` if the bytes do not hash to what they claim.

        Of `runs` only those go on whose states the snapshot holds.
        """
        read = read_snapshot(snapshot, header, genesis)
        rows = tuple(namespace.entry for namespace in read.namespaces)
        states = {n.entry.namespace: n.state for n in read.namespaces if n.state is not None}
        states.update({rollup: state for rollup, state in read.external_states if rollup in runs})
        executor = cls.__new__(cls)
        version = StateVersion(header, read.decided[-1].commitment, rows, pmap(states), read.pending, {})
        executor._set_up(genesis, version, read.decided, runs)
        return executor

    def take_snapshot(self) -> bytes:
        """Return the state after the newest executed block as canonical bytes."""
        newest, is_external = self._newest, self._rules.is_external
        rows = tuple(
            NamespaceSnapshot(row, None if is_external.get(row.namespace, False) else newest.states[row.namespace])
            for row in newest.entries
        )
        own = tuple((key, state) for key, state in sorted(newest.states.items()) if is_external.get(key, False))
        return EngineSnapshot(tuple(self._window.heights), rows, newest.pending, own).to_bytes()

    @property
    def is_busy(self) -> bool:
        """Whether a block has begun and is not finished."""
        return self._run is not None

    def begin(self, header: BlockHeader, items: Sequence[tuple[bytes, CheckedItem]]) -> None:
        """Take the child of the newest executed block, its items in order; raises `LocalError` for any other."""
        if self._run is not None:
            raise LocalError(f"height {self._run.header.height} is not finished")
        if header.height != self.height + 1 or header.parent_digest != self.header.digest:
            raise LocalError(f"block of height {header.height} is no child of the executed height {self.height}")
        self._run = BlockRun(self._coordinator, self.outboxes, self._newest.states, header, items)
        self._waiting_work = self._coordinator.get_unresolved_work()

    def step(self, max_work: int) -> bool:
        """Do so much work (≥ 1, see `BlockRun.step`); returns whether the block is done."""
        run = self._get_run()
        run.step(max_work)
        return run.is_done

    def finish(self) -> ExecutedBlock:
        """Commit to the block and make it the newest; raises `LocalError` before all items are applied."""
        run = self._get_run()
        if not run.has_all_items:
            raise LocalError(f"height {run.header.height} has items left")
        run.end()
        outcomes = run.leaves.get_outcomes()
        version = self._make_version(run, outcomes)
        is_scheduled = is_checkpoint_block(
            self.header.time_ms, run.header.time_ms, self._genesis.parameters.commitment_interval_ms
        )
        decided = self._coordinator.decided
        self._advance(version, DecidedHeight(version.commitment, outcomes), decided)
        self._run = None
        namespaces, results = run.leaves.get_namespaces(), tuple(run.results)
        decisions = tuple([each.decision for each in decided])
        return ExecutedBlock(
            run.header, version.commitment, is_scheduled, results, outcomes, namespaces, version.entries, decisions
        )

    def _make_version(self, run: BlockRun, outcomes: Sequence[OutcomeLeaf]) -> StateVersion:
        """Compute all roots of the block; the state of a frozen rollup is given up. # A12"""
        is_external, automaton = self._rules.is_external, self._coordinator
        states = run.states
        for rollup in automaton.runner.frozen:
            states = states.discard(rollup)
        executed = {
            namespace: make_execution_entry(
                namespace,
                automaton.get_resolved_height(namespace),
                state,
                run.leaves,
                EMPTY_ROOT if namespace == SYSTEM_NAMESPACE else self.outboxes.get_root(namespace),
            )
            for namespace, state in sorted(states.items())
        }
        rows = tuple(
            [automaton.certified_entries.get(key) or executed[key] for key in (SYSTEM_NAMESPACE, *is_external)]
        )
        pending, batch_root = automaton.get_pending_records(), run.leaves.compute_batch_root()
        commitment = make_commitment(
            self._genesis, run.header, self.commitment.digest, batch_root, pending, outcomes, rows
        )
        own = {key: row for key, row in executed.items() if key in automaton.certified_entries}
        return StateVersion(run.header, commitment, rows, states, pending, own)

    def _get_run(self) -> BlockRun:
        if self._run is None:
            raise LocalError("no block has begun")
        return self._run

    def check_certificate(self, statement: Attestation) -> Rejection | None:
        """Return why the certificate of a statement would have no effect as the next item, or None. # A9"""
        if self._run is None:
            self._look_ahead()
        return self._coordinator.check_attestation(statement)

    @property
    def can_dry_run(self) -> bool:
        """Whether `check_bundle` takes no longer than it takes to run the bundle, or not much."""
        return self._run is None or self._waiting_work <= MAX_DRY_RUN_BACKLOG

    def dry_run(self, bundle: Bundle) -> DryRunResult:
        """Tell what would become of the bundle as the only item of the next block; changes nothing.

        Where `can_check` is false it may take seconds.
        """
        seen = self._get_idle_automaton().dry_run(bundle)
        failures = () if seen.entry is None else get_failures(seen.entry)
        unjudged = tuple(rollup for rollup in bundle.rollups if rollup not in self.local_rollups)
        return DryRunResult(seen.rejection, seen.status, seen.reason, seen.fee, failures, unjudged)

    def _get_idle_automaton(self) -> Coordinator:
        """Return an automaton that stands after the newest executed block, also while the next one is under way."""
        if self._run is None:
            self._look_ahead()
            return self._coordinator
        if self._spare is None or self._spare[0] != self.height:
            self._spare = (self.height, self._make_automaton())  # once per height, for it costs what is pending
        return self._spare[1]

    def prove_sent(self, source: RollupId, message_id: Digest, max_height: Height) -> MessageDelivery | None:
        """Return a message with its path to the outbox root under the exec root of `height`; delivered since or not.

        That is the newest height up to `max_height` which proves it, None if none of the newest 256 does. # A19
        """
        for version in self._history.iterate_back(max_height):
            root = version.get_committed_entry(source).outbox_root
            delivery = self.outboxes.prove_against_root(source, message_id, version.header.height, root)
            if delivery is not None:
                return delivery
        return None
