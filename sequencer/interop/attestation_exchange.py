"""Carry the executors' votes: own ones out, others' in, and what is complete into the own lane. # A9 A14

Validators collect and include; executors listen and vote; a full node that is neither takes no votes in.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import asdict

from sequencer.crypto.signatures import Verifier
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.interop.attestation_pool import AttestationPool, compute_subject
from sequencer.interop.attester import Attester, ExecutorIdentity, ExecutorStatus, pack_votes
from sequencer.interop.ranked_inclusion import MAX_CANDIDATES, RankedInclusion
from sequencer.mempool.mempool import AddToLane
from sequencer.types.attestation import ExecutorCertificate, ExecutorVote
from sequencer.types.effects import PublishExecutorVotes
from sequencer.types.executed import ExecutedBlock
from sequencer.types.genesis import Genesis
from sequencer.types.item import CheckedItem
from sequencer.types.primitives import Instant, TableBounds, ValidatorIndex


class AttestationExchange:
    """What one node does for the verdicts of split rollups."""

    def __init__(
        self,
        genesis: Genesis,
        verifier: Verifier,
        own_index: ValidatorIndex | None,
        identity: ExecutorIdentity | None,
        executor: ExecutionEngine,
        add_to_lane: AddToLane | None,
    ) -> None:
        self._genesis = genesis
        self._executor = executor
        self._is_listening = bool(genesis.item_rules.executor_sets) and not (own_index is None and identity is None)
        own_rollup = None if identity is None else identity.rollup
        self._pool = AttestationPool(genesis, verifier, executor, own_rollup, own_index is not None)
        self._inclusion = RankedInclusion(own_index, genesis.get_committee(executor.header.epoch).size, add_to_lane)
        self._duties = None if identity is None else Attester(identity, genesis, executor)
        self._is_moved = True

    def rebind(self, executor: ExecutionEngine, add_to_lane: AddToLane | None) -> None:
        """Go on above another state and with another own lane. # R2"""
        self._executor = executor
        self._pool.rebind(executor)
        self._inclusion.rebind(add_to_lane)
        if self._duties is not None:
            self._duties.rebind(executor)
        self._is_moved = True

    def get_status(self) -> ExecutorStatus | None:
        """Return what this node does as an executor."""
        return None if self._duties is None else self._duties.get_status()

    def get_bounds(self) -> TableBounds:
        """Return (size, bound) of every table. # I11"""
        voted, trials = (0, 0) if self._duties is None else self._duties.sizes
        undecided = self._genesis.parameters.max_pending_items_per_rollup
        return {
            **self._pool.get_bounds(),
            "certificate_candidates": (self._inclusion.size, MAX_CANDIDATES),
            "bundles_voted": (voted, undecided),
            "trials": (trials, undecided * len(self._genesis.rollups)),
        }

    def get_counters(self) -> dict[str, int]:
        """Return what was done and refused, by name."""
        withheld = 0 if self._duties is None else self._duties.withheld
        return {
            **{f"executor_votes_{name}": value for name, value in asdict(self._pool.counters).items()},
            "executor_votes_withheld": withheld,
            "certificates_included": self._inclusion.included,
            "certificates_postponed": self._inclusion.postponed,
        }

    def on_votes(self, votes: Iterable[ExecutorVote]) -> None:
        """Votes came by gossip."""
        if self._is_listening:
            self._pool.on_votes(votes)

    def on_batch(self, items: Iterable[CheckedItem]) -> None:
        """A batch has arrived: what another lane brings need not be brought by this one."""
        seen = [compute_subject(item.attestation) for item in items if isinstance(item, ExecutorCertificate)]
        self._inclusion.on_seen(seen, self._executor.height)

    def on_connected(self) -> None:
        """A validator is there that may have missed what was said."""
        if self._duties is not None:
            self._duties.on_connected()

    def on_executed(self, executed: ExecutedBlock, items: Iterable[CheckedItem], now: Instant) -> None:
        """A block of these items was executed."""
        self._is_moved = True
        self._pool.on_executed([decision.item_id for decision in executed.decisions])
        if self._duties is not None:
            self._duties.on_executed(executed, items, now.wall_ms)

    def poll(self, lag: int, now: Instant) -> list[PublishExecutorVotes]:
        """Vote, and include what is complete, if anything has changed; `lag` counts blocks not executed yet.

        With more of them than a network under load has, most of what an executor foresees is decided by then.
        """
        publications: list[PublishExecutorVotes] = []
        if self._duties is not None and lag <= self._genesis.parameters.max_delivery_lag:
            votes = self._duties.sign_due_votes(self._pool, self._pool.pop_prediction_changed())
            self._pool.on_votes(votes)
            publications = pack_votes(votes)
        news = self._pool.drain_new_candidates()
        if self._is_moved:
            self._is_moved = False
            self._inclusion.include(self._pool.get_candidates(), self._executor.height, now)
        elif news:
            self._inclusion.include_more(news, self._executor.height, now)
        return publications
