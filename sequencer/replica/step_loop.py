"""Carry what one part of a replica has for another until nothing moves, then collect the effects.

Lanes come before consensus: a vote rests on batches that must be durable first.
"""

from __future__ import annotations

from collections.abc import Sequence

from sequencer.errors import StoreError
from sequencer.replica.components import Components
from sequencer.replica.pipeline import FinishedBlock, classify_items, find_capacity_rejections, map_consumed_sequences
from sequencer.sync.state_sync import SnapshotNeed
from sequencer.types import effects as out
from sequencer.types.block import Proposal
from sequencer.types.item import SignedBundle
from sequencer.types.primitives import Height, Instant, ValidatorIndex, get_earliest
from sequencer.types.vote import Vote

MAX_ITEMS_PER_SNAPSHOT = 10_000
"""Items executed since the last snapshot after which the next is saved, whatever the height: a
restart executes them again, signatures too, which took 0.4 ms each on two busy cores."""


class StepLoop:
    """What happens after each event, whatever it was."""

    def __init__(self, parts: Components) -> None:
        self._parts = parts
        self._need = SnapshotNeed.NONE
        """Whether only a snapshot leads further, as of the last settling. # R2"""
        self._unconnected_since_ms: int | None = None
        self._blocked_since_ms: int | None = None
        """Since when finalized blocks wait for headers or batches, as of the last settling."""
        self._is_continuing = False
        self._noted_height: Height = 0
        self._items_since_snapshot = parts.recovered.items_replayed

    def on_continued(self) -> None:
        """The caller gives execution its next slice."""
        self._is_continuing = False

    def run(self, effects: list[out.Effect], now: Instant) -> None:
        """Bring everything to rest and add what is to be done, in order."""
        parts, lag = self._parts, self._advance(effects, now)
        self._catch_up(effects, now)
        effects.extend(parts.lanes.output.effects.drain())
        self._collect_consensus(effects, now)
        effects.extend(parts.certifier.output.effects.drain())
        effects.extend(parts.mempool.output.responses.drain())
        effects.extend(parts.mempool.output.gossip.drain())
        if parts.alarm is None:
            effects.extend(parts.relay.poll(lag, now))
            effects.extend(parts.attestations.poll(lag, now))
        else:
            parts.stop_signing_on_alarm()
        for queue in (parts.consensus.output.evidence, parts.lanes.output.evidence, parts.certifier.output.evidence):
            if queue:
                effects.extend(parts.evidence.on_candidates(queue.drain(), now))
        if parts.state_sync.has_requested:
            self._adopt_fetched(effects, now)

    def _advance(self, effects: list[out.Effect], now: Instant) -> int:
        """Let lanes, consensus and execution move each other; return how many finalized blocks are not executed."""
        parts = self._parts
        while True:
            self._advance_lanes(effects, now)
            moved, lag = self._take_finalized(now), parts.pipeline.lag
            if lag and not self._is_continuing:
                finished = self._advance_execution(effects, now)
                moved, lag = moved or finished > 0, lag - finished
            is_lagging = lag > parts.config.genesis.parameters.max_delivery_lag
            moved |= parts.consensus.freeze_cut(parts.certifier.is_halted, is_lagging)
            if not moved:
                return lag
            parts.consensus.recheck(now)

    def _catch_up(self, effects: list[out.Effect], now: Instant) -> None:
        """Ask for blocks, or for a snapshot if they lead nowhere. # R2"""
        self._note_heights()
        self._note_blocked(now)
        parts, delivered = self._parts, self._parts.pipeline.delivered.height
        self._need = parts.snapshot_need
        effects.extend(parts.state_sync.poll(delivered, self._need, now))
        if not parts.state_sync.is_busy(self._need):
            request = parts.block_sync.poll(delivered, self._blocked_since_ms, now, parts.consensus.head.height)
            effects.extend(() if request is None else (request,))

    def _note_heights(self) -> None:
        """Who signed a certificate has come as far as it says: HELLO was long ago. # R2"""
        parts = self._parts
        for signers, height in (parts.consensus.get_finalizers(), parts.certifier.get_certifiers()):
            if height > self._noted_height:
                self._noted_height = height
                for peer in signers:
                    if peer in parts.peers:
                        parts.block_sync.on_peer_height(peer, height)

    def _adopt_fetched(self, effects: list[out.Effect], now: Instant) -> None:
        """Hand a snapshot that is complete and right to the store, behind all other effects; blame a wrong one. # R2"""
        parts = self._parts
        for fetched in parts.state_sync.output.fetched.drain():
            # Installing rebuilds the components, which would clear an alarm (C2).
            if fetched.manifest.height <= parts.pipeline.delivered.height or parts.alarm is not None:
                parts.state_sync.on_unneeded(now)
                continue
            try:
                effects.append(parts.installer.begin(fetched, parts.config.genesis))
            except StoreError as error:
                parts.state_sync.on_invalid(fetched, str(error), now)
        effects.extend(parts.state_sync.output.bans.drain())

    def _note_blocked(self, now: Instant) -> None:
        if self._parts.consensus.is_finalized_chain_complete:
            self._unconnected_since_ms = None
        elif self._unconnected_since_ms is None:
            self._unconnected_since_ms = now.mono_ms
        self._blocked_since_ms = get_earliest(self._unconnected_since_ms, self._parts.delivery.blocked_since_ms)

    def get_sync_timer(self) -> int | None:
        """Return when blocks or a snapshot may have to be asked for."""
        parts = self._parts
        timer = parts.state_sync.get_timer(self._need)
        if parts.state_sync.is_busy(self._need):
            return timer
        return get_earliest(timer, parts.block_sync.get_timer(self._blocked_since_ms))

    def _advance_lanes(self, effects: list[out.Effect], now: Instant) -> None:
        parts = self._parts
        parts.lanes.on_timer(now)
        if parts.lanes.output.availability_changed:
            parts.lanes.output.availability_changed = False
            checks = map(parts.checks.check_batch, parts.lanes.output.new_batches.drain())
            effects.extend(check for check in checks if check is not None)
            parts.mempool.on_batched(parts.lanes.output.batched_items.drain())
            parts.consensus.recheck(now)
        elif parts.consensus.is_due(now):
            parts.consensus.recheck(now)

    def _take_finalized(self, now: Instant) -> bool:
        finalized = self._parts.consensus.output.finalized.drain()
        for entry in finalized:
            if self._parts.lanes.on_finalized(entry.header.cut, now):
                self._parts.mempool.on_lane_finalized(now)
            self._parts.delivery.add(entry.header, entry.finalization)
        return bool(finalized)

    def _advance_execution(self, effects: list[out.Effect], now: Instant) -> int:
        """Execute one slice, and ask to be called again if there is more; return how many blocks were finished."""
        pipeline, finished = self._parts.pipeline, 0
        for done in pipeline.advance(self._get_block_sources(), now):
            self._on_executed(done, effects, now)
            finished += 1
        effects.extend(pipeline.output.drain())
        if pipeline.has_more:
            self._is_continuing = True
            effects.append(out.Continue())
        return finished

    def _on_executed(self, done: FinishedBlock, effects: list[out.Effect], now: Instant) -> None:
        """A block is executed: durable first, then indexed, then signed."""
        effects.extend(self._parts.lanes.output.effects.drain())
        effects.append(out.PersistBlock(done.block))
        effects.append(out.StoreExecution(done.executed))
        self._parts.certifier.on_executed(done.executed)
        self._parts.relay.on_executed()
        self._parts.attestations.on_executed(done.executed, [item for batch in done.checked for _, item in batch], now)
        sizes = zip((batch.header.lane for batch in done.block.batches), map(len, done.checked), strict=True)
        self._parts.lanes.on_executed(classify_items(sizes, done.executed))
        for digest in self._parts.lanes.on_delivered(done.block.header.cut):
            self._parts.checks.release(digest)
        items = [checked for batch in done.checked for _, checked in batch]
        own = [
            checked.id
            for batch, checks in zip(done.block.batches, done.checked, strict=True)
            if batch.header.lane == self._parts.config.index
            for _, checked in checks
            if isinstance(checked, SignedBundle)
        ]
        bundles = [checked.bundle for checked in items if isinstance(checked, SignedBundle)]
        touched = dict.fromkeys((bundle.payer, bundle.channel) for bundle in bundles)
        consumers, over_capacity = map_consumed_sequences(items, done.executed), find_capacity_rejections(done.executed)
        self._parts.mempool.on_executed(touched, own, self._parts.engine.height, now, consumers, over_capacity)
        self._items_since_snapshot += len(done.executed.results)
        if self._is_snapshot_due():
            self._items_since_snapshot = 0
            executor = self._parts.engine
            effects.append(out.SaveSnapshot(executor.header, executor.take_snapshot(), executor.commitment))

    def _is_snapshot_due(self) -> bool:
        """Snapshots stand at fixed heights, and closer together where blocks are full."""
        is_at_height = self._parts.engine.height % self._parts.config.genesis.parameters.snapshot_interval_heights == 0
        # mutant: no_snapshots
        return is_at_height or self._items_since_snapshot >= MAX_ITEMS_PER_SNAPSHOT

    def _collect_consensus(self, effects: list[out.Effect], now: Instant) -> None:
        """Votes leave with what is held, so HAVE costs no message of its own then. # L4"""
        votes = self._parts.consensus.output.effects.drain()
        effects.extend(votes)
        if votes and any(isinstance(e, out.Broadcast) and isinstance(e.message, (Vote, Proposal)) for e in votes):
            self._parts.lanes.flush_have(now)
            effects.extend(self._parts.lanes.output.effects.drain())

    def _get_block_sources(self) -> Sequence[ValidatorIndex]:
        """Return who may have the batches of a finalized block: its voters, then those whom they believed. # L6"""
        config, finalization = self._parts.config, self._parts.consensus.finalization
        signers = () if finalization is None else finalization.signers
        everybody = dict.fromkeys((*signers, *range(self._parts.committee.size)))
        return tuple(peer for peer in everybody if peer != config.index)
