"""Run a replica's components to a fixed point and collect their effects.

`Replica` calls `StepLoop.run` after dispatching an event. Components leave their results in an `output`, which the loop
drains and passes on. New batches can enable a vote, a vote can finalize a block, and executing the block can enable a
proposal.

The order of effects matters. Lane effects precede consensus effects, because a batch must be durable before a vote that
depends on it is sent. A block is likewise persisted before its commitment is signed.

A lane is one validator's hash chain of batches. A HAVE announces the batches that its sender holds. A commitment holds
the Merkle roots that result from executing a block. A node raises the alarm and stops signing when it detects a safety
violation.
"""

from __future__ import annotations

from collections.abc import Sequence

from sequencer.execution.engine.epoch_end import read_payable_epochs
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host import effects as out
from sequencer.protocol.items.item import ClientItem
from sequencer.protocol.primitives import Height, Instant, ValidatorIndex, get_earliest
from sequencer.replica.components import Components
from sequencer.replica.pipeline import (
    FinishedBlock,
    classify_items,
    find_capacity_rejections,
    map_consumed_sequences,
    sum_gas_used,
)
from sequencer.replica.sync.block_sync import MIN_BLOCKED_MS
from sequencer.replica.sync.state_sync import SnapshotNeed


class StepLoop:
    """Moves results between components and determines the order of their effects."""

    def __init__(self, components: Components) -> None:
        self._components = components
        self._snapshot_need = SnapshotNeed.NONE
        self._missing_headers_since_ms: int | None = None
        self._blocked_since_ms: int | None = None
        """The time since which finalized blocks have been waiting for missing headers, batches or shares."""
        self._is_continuing = False
        """Whether execution is paused until the driver responds to a `Continue` effect."""
        self._inferred_height: Height = 0

    def on_continued(self) -> None:
        """Allow the next slice of execution."""
        self._is_continuing = False

    def run(self, effects: list[out.Effect], now: Instant) -> None:
        """Advance all components and append their effects to `effects`."""
        components, lag = self._components, self._advance(effects, now)
        components.mempool.on_certified(components.certifier.certified_height, now)
        effects.extend(components.checks.output.drain())
        self._poll_epoch_end(effects, now)
        self._poll_sync(effects, now)
        self._collect(components.lanes.output.effects, effects)
        self._collect_consensus(effects, now)
        # This node's own vote may have completed the finalization, which a crash could undo until it is logged (H7).
        self._collect_shares(effects)
        self._collect(components.certifier.output.effects, effects)
        self._collect(components.l1_certifier.effects, effects)
        effects.extend(components.mempool.output.responses.drain())
        effects.extend(components.mempool.output.gossip.drain())
        if components.alarm is None:
            # During block sync, only the latest certificate shows how many blocks remain to be downloaded.
            lag = max(lag, components.certifier.certified_height - components.engine.height)
            effects.extend(components.relay.poll(lag, now))
            effects.extend(components.attestations.poll(lag, now))
            if components.evidence.offences:
                components.accuser.add(components.evidence.offences.drain())
            if lag <= components.config.genesis.parameters.max_delivery_lag:
                components.accuser.poll(now)
            if lag <= components.config.genesis.parameters.max_delivery_lag:
                components.inbox.poll(None if components.keys is None else components.keys.signer, now)
            self._collect(components.inbox.effects, effects)
        else:
            components.stop_signing_on_alarm()
        for queue in (
            components.consensus.output.evidence,
            components.lanes.output.evidence,
            components.certifier.output.evidence,
        ):
            if queue:
                effects.extend(components.address(components.evidence.on_candidates(queue.drain(), now)))
        if components.state_sync.has_requested:
            self._install_snapshot(effects, now)

    def _collect(self, queue: out.OutputQueue[out.Effect], effects: list[out.Effect]) -> None:
        """Move the effects of one of the epoch's components, which name peers by index, to `effects`."""
        if queue:
            effects.extend(self._components.address(queue.drain()))

    def _collect_shares(self, effects: list[out.Effect]) -> None:
        for effect in self._components.shares.effects.drain():
            if isinstance(effect, out.BanPeer):
                self._components.block_sync.on_faulty(effect.peer)
            effects.append(effect)

    def _poll_epoch_end(self, effects: list[out.Effect], now: Instant) -> None:
        """Assemble, store and request proofs of epoch changes (E5, E6)."""
        components = self._components
        components.epoch_end.poll(None if components.keys is None else components.keys.l1_key)
        if components.epoch_end.output:
            effects.extend(components.epoch_end.output.drain())
            components.update_block_sync()
            components.state_sync.on_committee(components.follower.committee, now)
            if components.follower.epoch > components.committee.epoch + 1:
                effects.append(out.UpdateMembership(components.make_membership()))
        request = components.epoch_sync.poll(components.follower.epoch, components.epoch_end.awaited_epoch, now)
        effects.extend(() if request is None else (request,))

    def _advance(self, effects: list[out.Effect], now: Instant) -> int:
        """Run lanes, consensus and execution to a fixed point. Return the number of unexecuted finalized blocks."""
        components = self._components
        while True:
            self._advance_lanes(now)
            progressed, lag = self._enqueue_finalized(now), components.pipeline.lag
            effects.extend(components.stop_signing_on_rollback())
            if lag and not self._is_continuing:
                finished = self._advance_execution(effects, now)
                progressed, lag = progressed or finished > 0, lag - finished
            is_lagging = lag > components.config.genesis.parameters.max_delivery_lag
            progressed |= components.consensus.freeze_cut(components.certifier.is_halted, is_lagging)
            if not progressed:
                return lag
            components.consensus.recheck(now)

    def _poll_sync(self, effects: list[out.Effect], now: Instant) -> None:
        """Request a snapshot or finalized blocks if the node is behind (R2)."""
        self._update_peer_heights()
        self._update_blocked_since(now)
        components, delivered = self._components, self._components.pipeline.supplied_height
        components.update_trust(now)
        self._snapshot_need = components.snapshot_need
        effects.extend(components.state_sync.poll(delivered, self._snapshot_need, now))
        if self._may_sync_blocks:
            request = components.block_sync.poll(
                delivered,
                self._blocked_since_ms,
                now,
                components.consensus.head.height,
                components.pipeline.lacks_shares,
            )
            effects.extend(() if request is None else (request,))

    @property
    def _may_sync_blocks(self) -> bool:
        """Whether blocks could be of use. Those after a closing block cannot be verified before the next epoch."""
        components = self._components
        if components.follower.is_before_trust:
            return False
        is_closed = components.pipeline.delivered.is_closing and not components.pipeline.lacks_shares
        return not (is_closed or components.state_sync.is_busy(self._snapshot_need))

    def _update_peer_heights(self) -> None:
        """Infer peers' heights from the certificates they signed, since HELLO reports a height only once (R2)."""
        components = self._components
        for signers, height in (components.consensus.get_finalizers(), components.certifier.get_certifiers()):
            if height > self._inferred_height:
                self._inferred_height = height
                for peer in (components.committee.validators[signer].id for signer in signers):
                    if peer in components.peers:
                        components.block_sync.on_peer_height(peer, height)

    def _install_snapshot(self, effects: list[out.Effect], now: Instant) -> None:
        """Install a downloaded snapshot, or ban its providers if it is invalid (R2).

        This runs last so that the store has handled all other effects before it installs the snapshot.
        """
        components = self._components
        for fetched in components.state_sync.output.fetched.drain():
            # Installing rebuilds the components, which would clear an alarm (C2).
            if fetched.manifest.height <= components.pipeline.supplied_height or components.alarm is not None:
                components.state_sync.on_unneeded(now)
                continue
            try:
                effects.append(components.installer.begin(fetched, components.config.genesis, components.config.vms))
            except StoreError as error:
                components.state_sync.on_invalid(fetched, str(error), now)
        effects.extend(components.state_sync.output.bans.drain())

    def _update_blocked_since(self, now: Instant) -> None:
        if self._components.consensus.is_finalized_chain_complete:
            self._missing_headers_since_ms = None
        elif self._missing_headers_since_ms is None:
            self._missing_headers_since_ms = now.mono_ms
        self._blocked_since_ms = get_earliest(
            self._missing_headers_since_ms, self._components.delivery.blocked_since_ms, self._get_shares_missing_since()
        )

    def _get_shares_missing_since(self) -> int | None:
        """Return since when the next block has lacked shares. With no broadcast to expect, sync is due now (H10)."""
        components, since_ms = self._components, self._components.shares.waiting_since_ms
        if since_ms is None:
            return None
        is_certified = components.has_epoch_ended or components.certifier.certified_height > components.engine.height
        return since_ms - MIN_BLOCKED_MS if components.index is None or is_certified else since_ms

    def get_sync_timer(self) -> int | None:
        """Return the monotonic time in milliseconds at which any kind of sync next needs polling."""
        components = self._components
        timer = get_earliest(components.state_sync.get_timer(self._snapshot_need), components.epoch_sync.get_timer())
        if not self._may_sync_blocks:
            return timer
        return get_earliest(timer, components.block_sync.get_timer(self._blocked_since_ms))

    def _advance_lanes(self, now: Instant) -> None:
        components = self._components
        components.lanes.on_timer(now)
        if components.lanes.output.availability_changed:
            components.lanes.output.availability_changed = False
            for batch in components.lanes.output.new_batches.drain():
                components.checks.check_batch(batch)
            components.mempool.on_batched(components.lanes.output.batched_items.drain())
            components.consensus.recheck(now)
        elif components.consensus.is_due(now):
            components.consensus.recheck(now)

    def _enqueue_finalized(self, now: Instant) -> bool:
        finalized = self._components.consensus.output.finalized.drain()
        if finalized:
            self._components.clock_skew.on_finalized(finalized[-1].header.time_ms, now)
        for entry in finalized:
            self._components.check_finalized(entry.header)
            self._components.lanes.on_finalized(entry.header.cut, now)
            self._components.mempool.on_finalized(entry.header.height, now)
            self._components.delivery.add(entry.header, entry.finalization)
        return bool(finalized)

    def _advance_execution(self, effects: list[out.Effect], now: Instant) -> int:
        """Execute one slice and request another if work remains. Return the number of blocks finished."""
        pipeline, finished = self._components.pipeline, 0
        for done in pipeline.advance(self._get_block_sources(), now):
            self._on_executed(done, effects, now)
            finished += 1
        if pipeline.has_more or (pipeline.lacks_shares and self._exchange_shares(now)):
            self._is_continuing = True
            effects.append(out.Continue())
        return finished

    def _exchange_shares(self, now: Instant) -> bool:
        """Begin the exchange for the paused block, and return whether the shares at hand already suffice (H7)."""
        components, pending = self._components, self._components.engine.decryption_round
        assert pending is not None
        components.shares.on_round(pending, components.alarm is None, now)
        return pending.is_complete

    def _on_executed(self, done: FinishedBlock, effects: list[out.Effect], now: Instant) -> None:
        """Persist and index an executed block, notify the components, and save a snapshot if one is due."""
        self._collect(self._components.lanes.output.effects, effects)
        self._persist_claims(effects)
        effects.append(out.PersistBlock(done.block))
        effects.append(out.StoreExecution(done.executed))
        self._components.shares.on_executed(done.block.header.height)
        self._components.certifier.on_executed(done.executed)
        self._components.relay.on_executed()
        self._components.update_inbox()
        items = done.list_items()
        self._components.attestations.on_executed(done.executed, items)
        sizes = zip((batch.header.lane for batch in done.block.batches), map(len, done.checked), strict=True)
        self._components.lanes.on_executed(classify_items(sizes, done.executed))
        for digest in self._components.lanes.on_delivered(done.block.header.cut):
            self._components.checks.release(digest)
        own = [
            checked.id
            for batch, checks in zip(done.block.batches, done.checked, strict=True)
            if batch.header.lane == self._components.index
            for _, checked in checks
            if isinstance(checked, ClientItem)
        ]
        touched = dict.fromkeys(
            key for checked in items if isinstance(checked, ClientItem) for key, _ in checked.nonces
        )
        consumers, over_capacity = map_consumed_sequences(items, done.executed), find_capacity_rejections(done.executed)
        self._components.mempool.on_executed(
            touched, own, self._components.engine.height, now, consumers, over_capacity, sum_gas_used(done.executed)
        )
        self._apply_slowdown()
        engine, schedule = self._components.engine, self._components.snapshot_schedule
        schedule.record(done.block, done.executed)
        if schedule.is_due(engine):
            schedule.reset(engine)
            effects.append(out.SaveSnapshot(engine.header, engine.capture_snapshot(), engine.commitment))

    def _persist_claims(self, effects: list[out.Effect]) -> None:
        """Store the claims of a closing block. If they do not add up, stop before signing its commitment (S6)."""
        engine = self._components.engine
        if engine.claims is None:
            return
        payable = read_payable_epochs(self._components.config.genesis, engine.get_system_value)
        effects.append(out.PersistClaims(engine.claims, payable))
        if engine.insolvency is not None:
            effects.append(out.RaiseAlarm(engine.insolvency))
            self._components.stop_signing_on_alarm()

    def _apply_slowdown(self) -> None:
        """Make fewer, larger batches and blocks while execution queues, to spend less on fixed costs (L1, P4)."""
        components, parameters = self._components, self._components.config.genesis.parameters
        # Peers give up on a leader after three view timeouts (T2), so it may use at most half of that time.
        slowdown_ms = min(components.mempool.execution_delay_ms, parameters.view_timeout_base_ms * 3 // 2)
        components.consensus.set_min_pace(slowdown_ms)
        if components.lanes.own is not None:
            components.lanes.own.interval_ms = max(parameters.batch_interval_ms, slowdown_ms * 2 // 3)

    def _collect_consensus(self, effects: list[out.Effect], now: Instant) -> None:
        """Collect the consensus effects. A pending HAVE is sent along with a notarize or nullify vote (L4)."""
        votes = self._components.consensus.output.effects.drain()
        effects.extend(self._components.address(votes))
        if votes and any(map(_is_first_round_vote, votes)):
            self._components.lanes.flush_have(now)
            self._collect(self._components.lanes.output.effects, effects)

    def _get_block_sources(self) -> Sequence[ValidatorIndex]:
        """Return the peers to ask for a finalized block's batches, starting with those that finalized it (L6)."""
        finalization = self._components.consensus.finalization
        signers = () if finalization is None else finalization.signers
        validators = dict.fromkeys((*signers, *range(self._components.committee.size)))
        return tuple(peer for peer in validators if peer != self._components.index)


def _is_first_round_vote(effect: out.Effect) -> bool:
    message = effect.message if isinstance(effect, out.Broadcast) else None
    return isinstance(message, Vote) and message.kind is not VoteKind.FINALIZE
