"""Connect a replica to the executor votes of external rollups (A9, A14).

An executor vote is a signed attestation, such as a rollup's verdict on a bundle. Executors gossip their own votes and
use those of other rollups to refine their predictions. Validators aggregate votes into certificates and put them in
their lanes. Other full nodes ignore votes.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import asdict

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.host.effects import CallExecutionClient, PublishExecutorVotes, PublishItems
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.items.attestation import ExecutorCertificate, ExecutorVote
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Instant, RollupId, TableBounds
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.attestation.attestation_pool import MAX_VOTES_PER_BUNDLE, AttestationPool, compute_subject
from sequencer.replica.attestation.attester import Attester, ExecutorIdentity, ExecutorStatus, pack_votes
from sequencer.replica.attestation.execution_session import ExecutionSession
from sequencer.replica.relays.ranked_inclusion import MAX_CANDIDATES, RankedInclusion

IDLE_AFTER_MS = 2_000
"""A rollup is idle once it has had no work for this much block time, which suffices to certify its last roots."""


class AttestationExchange:
    """Owns the vote pool, the inclusion of certificates and, on an executor, the attester."""

    def __init__(
        self,
        verifier: Verifier,
        has_validator_keys: bool,
        identity: ExecutorIdentity | None,
        engine: ExecutionEngine,
        inclusion: RankedInclusion,
    ) -> None:
        self._genesis = engine.genesis
        self._engine = engine
        self._is_listening = has_validator_keys or identity is not None
        own_rollup = None if identity is None else identity.rollup
        self._pool = AttestationPool(engine.genesis, verifier, engine, own_rollup, has_validator_keys)
        self._inclusion = inclusion
        self._identity = identity
        self._attester: Attester | None = None
        """Set on an executor once its rollup has started."""
        self._is_seated = False
        """Whether this executor's key is that of its seat in the current directory (A52)."""
        self._state_changed = True
        self._active_ms = 0
        self.idle_rollup: RollupId = 0
        """This executor's rollup while that is idle, and otherwise 0."""
        self._follow_directory()

    def _follow_directory(self) -> None:
        """Adopt the engine's current rollups and executor keys, and start attesting once this node's rollup exists."""
        self._genesis = self._engine.genesis
        identity = self._identity
        self._pool.set_genesis(self._genesis)
        if identity is None:
            return
        executors = self._genesis.item_rules.executor_sets.get(identity.rollup)
        if not executors:
            return
        if self._attester is None:
            self._attester = Attester(identity, self._genesis, self._engine)
        self._is_seated = executors.public_keys[identity.index] == identity.signer.public_key

    def rebind(self, engine: ExecutionEngine) -> None:
        """Continue with `engine` after state sync or in a new epoch, and offer all certificates again (R2, E5)."""
        if engine is not self._engine:
            self._engine = engine
            self._pool.rebind(engine)
            if self._attester is not None:
                self._attester.rebind(engine)
            self._follow_directory()
        self._state_changed = True

    def get_status(self) -> ExecutorStatus | None:
        """Return the executor's status, or None if this node is not the executor of a started rollup."""
        return None if self._attester is None else self._attester.get_status()

    @property
    def geth(self) -> ExecutionSession | None:
        """The session with this executor's execution client, if it has one."""
        return None if self._attester is None else self._attester.geth

    def on_execution_response(self, response: ExecutionClientResponded) -> None:
        """Process a response of the execution client."""
        if self._attester is not None:
            self._attester.on_execution_response(response)

    def get_bounds(self) -> TableBounds:
        """Return the size and limit of each table (I11)."""
        voted, runs = (0, 0) if self._attester is None else self._attester.sizes
        undecided = self._genesis.parameters.max_pending_items_per_rollup
        return {
            **self._pool.get_bounds(),
            "certificate_candidates": (self._inclusion.size, MAX_CANDIDATES),
            "geth_results": (self.geth.cached_results if self.geth else 0, undecided * MAX_VOTES_PER_BUNDLE),
            "bundles_voted": (voted, undecided),
            "speculative_runs": (runs, undecided * len(self._genesis.rollups)),
        }

    def get_counters(self) -> dict[str, int]:
        """Return event counts for the replica's statistics."""
        withheld = 0 if self._attester is None else self._attester.withheld
        return {
            **{f"executor_votes_{name}": value for name, value in asdict(self._pool.counters).items()},
            "executor_votes_withheld": withheld,
            "certificates_included": self._inclusion.included,
            "certificates_postponed": self._inclusion.postponed,
        }

    def on_votes(self, votes: Iterable[ExecutorVote]) -> None:
        """Add gossiped votes to the pool if this node has a use for them."""
        if self._is_listening:
            self._pool.on_votes(votes)

    def on_batch(self, items: Iterable[CheckedItem]) -> None:
        """Record the certificates in another lane's batch, so that this validator does not duplicate them at once."""
        seen = [compute_subject(item.attestation) for item in items if isinstance(item, ExecutorCertificate)]
        self._inclusion.on_seen(seen, self._engine.height)

    def on_connected(self) -> None:
        """Schedule outstanding votes for republication, since the new peer may have missed them."""
        if self._attester is not None:
            self._attester.on_connected()

    def on_executed(self, executed: ExecutedBlock) -> None:
        """Update the pool and the attester after a block was executed."""
        self._state_changed = True
        waiting = (result.item_id for result in executed.results if result.status is Status.PENDING)
        self._pool.on_executed((decision.item_id for decision in executed.decisions), waiting)
        if self._attester is not None:
            self._attester.on_executed(executed)
            self._update_idleness(self._attester.rollup, executed)
        if self._engine.genesis is not self._genesis:
            self._follow_directory()

    def _update_idleness(self, rollup: RollupId, executed: ExecutedBlock) -> None:
        engine = self._engine
        has_new_items = any(entry.namespace == rollup for entry in executed.namespaces)
        has_undecided_items = engine.get_resolved_height(rollup) < engine.height
        if has_new_items or has_undecided_items or engine.is_suspended(rollup):
            self._active_ms = engine.time_ms
        self.idle_rollup = rollup if engine.time_ms >= self._active_ms + IDLE_AFTER_MS else 0

    def poll(
        self, lag: int, now: Instant, *, is_lag_known: bool
    ) -> list[PublishExecutorVotes | PublishItems | CallExecutionClient]:
        """Put due certificates in this validator's lane and return the votes to gossip and any call to geth.

        `lag` is the number of unexecuted finalized blocks. An executor that lags too far does not vote, because the
        bundles it sees as pending have probably been decided. It still challenges, since attacks can make it lag (W13).
        The same holds until a peer has told it how far the chain is.
        """
        effects: list[PublishExecutorVotes | PublishItems | CallExecutionClient] = []
        if self._attester is not None and is_lag_known and lag <= self._genesis.parameters.max_delivery_lag:
            votes = self._attester.sign_due_votes(self._pool, self._pool.pop_prediction_changed())
            if self._is_seated:  # Otherwise the attester republishes them once the key has taken effect.
                self._pool.on_votes(votes)
                effects.extend(pack_votes(votes))
        watcher = None if self._attester is None else self._attester.watcher
        if watcher is not None and self._identity is not None and self._identity.is_watching:
            effects.extend(watcher.poll(self._engine.height + lag))
        if self.geth is not None and (call := self.geth.poll()) is not None:
            effects.append(CallExecutionClient(call))
        candidates = self._pool.drain_new_candidates()
        if self._state_changed:
            self._state_changed = False
            self._inclusion.include(self._pool.get_candidates(), self._engine.height, now)
        elif candidates:
            self._inclusion.include_more(candidates, self._engine.height, now)
        return effects
