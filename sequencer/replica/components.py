"""Construct a replica's components from its stored state and wire them together.

`Replica` does this at startup, and again after state sync has installed a snapshot. The second time, components that do
not depend on the chain position, such as the mempool and the peer table, are carried over.

A lane is one validator's hash chain of batches. Executors are dedicated nodes that run an external rollup in place of
the validators. An observer is a validator that lost its record of signed votes and no longer signs. A node raises the
alarm and stops signing when it detects a safety violation.
"""

from __future__ import annotations

from collections import deque

from sequencer.consensus.certifier import CommitmentCertifier
from sequencer.consensus.core import Consensus
from sequencer.consensus.evidence_pool import EvidencePool
from sequencer.consensus.rollback import ROLLBACK_REASON, RollbackDetector
from sequencer.consensus.vote_signer import VoteSigner
from sequencer.crypto.hashing import ZERO_DIGEST
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.interop.attestation_exchange import AttestationExchange
from sequencer.interop.message_relay import DELIVERY_HEIGHTS_PER_RANK, MessageRelay
from sequencer.interop.ranked_inclusion import RankedInclusion
from sequencer.lanes.lanes import Lanes
from sequencer.lanes.spam import WINDOW_BLOCKS, ItemClass, SpamWindow, make_spam_window
from sequencer.mempool.mempool import AddToLane, Mempool
from sequencer.mempool.screening import ItemScreen
from sequencer.ordering.delivery import DeliveryQueue
from sequencer.replica.clock_skew import ClockSkewEstimator
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.item_checks import ItemChecks
from sequencer.replica.pipeline import ExecutionPipeline, classify_items
from sequencer.replica.recovery import recover
from sequencer.replica.snapshot_installer import SnapshotInstaller
from sequencer.sync.block_sync import BlockSync
from sequencer.sync.peer_rotation import PeerRotation
from sequencer.sync.servers import BlockServer, SnapshotServer
from sequencer.sync.state_sync import SnapshotNeed, StateSync
from sequencer.types.batch import decode_payload
from sequencer.types.block import BlockHeader, FinalizedBlock
from sequencer.types.effects import Broadcast, PersistVote
from sequencer.types.evidence import SignedDigest
from sequencer.types.executed import ExecutedBlock
from sequencer.types.peer_messages import Have
from sequencer.types.primitives import ValidatorIndex
from sequencer.types.recovery import RecordKind, RecoveredState, VoteRecord
from sequencer.types.signing import SignatureKind

EXECUTOR_TOO_FAR_BEHIND = "cannot sync: peers have pruned the next block, and their snapshots omit this rollup"
"""The sync status of an executor that was offline for longer than peers retain blocks (A9, L7)."""


class Components:
    """The components of one replica. Construction replays the stored blocks above the latest snapshot."""

    def __init__(
        self,
        config: ReplicaConfig,
        recovery: RecoveredState,
        previous: Components | None = None,
        restored: ExecutionEngine | None = None,
    ) -> None:
        """Build the components.

        Args:
            config: The node's identity and options.
            recovery: The state read from the store.
            previous: The components being replaced, if a snapshot was just installed (R2).
            restored: An engine already loaded from that snapshot, which saves decoding it again.
        """
        genesis = config.genesis
        self.config = config
        self._stored_alarm = recovery.alarm
        stored_head = recovery.finalized_header or recovery.snapshot_header or genesis.header
        self.committee = genesis.get_committee(stored_head.epoch)
        """The committee of the epoch in which these components run."""
        self.certifier = CommitmentCertifier(
            genesis.chain_id,
            self.committee,
            genesis.parameters,
            config.index,
            config.signer,
            config.verifier,
            recovery.commitment,
            {record.number: record.digest for record in recovery.votes if record.kind is RecordKind.COMMITMENT},
        )
        window = genesis.parameters.max_delivery_lag + WINDOW_BLOCKS
        self._replayed: deque[list[tuple[ValidatorIndex, ItemClass]]] = deque(maxlen=window)
        self.recovered = recover(config, recovery, self._on_replayed, restored)
        self.restored_batches = recovery.batches
        self.restored_votes = recovery.votes
        self.observer_reason = self.recovered.observer_reason
        signer = None if self.observer_reason is not None else config.signer
        if signer is None:
            self.certifier.stop()
        self.engine: ExecutionEngine = self.recovered.engine
        if not self.recovered.replayed and self.engine.height:
            self.certifier.on_restored(self.engine.height, self.engine.commitment.digest)
        head = self.recovered.anchor.head
        lane_signer = signer if config.is_lane_enabled else None
        self.lanes = Lanes(
            genesis.chain_id,
            self.committee,
            genesis.parameters,
            config.index,
            lane_signer,
            config.verifier,
            head.cut,
            self.recovered.own_tip,
            config.is_optimistic,
            has_vote_log=signer is not None,
            spam=self._make_spam_window(),
        )
        self.vote_signer = VoteSigner(
            genesis.chain_id,
            self.committee.epoch,
            signer,
            recovery.votes,
            recovery.certificates,
        )
        if previous is not None:
            self.vote_signer.raise_highest_view(previous.consensus.view)
        self.consensus: Consensus = Consensus(
            genesis.chain_id,
            self.committee,
            genesis.parameters,
            config.index,
            self.vote_signer,
            config.verifier,
            self.lanes,
            self.recovered.anchor,
        )
        self.delivery = DeliveryQueue(self.committee.seed, head, self.lanes)
        evidence = recovery.evidence if previous is None else previous.evidence.held
        self.evidence: EvidencePool = EvidencePool(genesis, config.index, config.verifier, evidence, self.lanes.freeze)
        add_to_lane = self.lanes.add_item if lane_signer is not None else None
        add_certificate = self.lanes.add_certificate if lane_signer is not None else None
        if previous is None:
            self._create_long_lived(add_to_lane, add_certificate)
        else:
            self._reuse_long_lived(previous)
            self.relay.rebind(self.engine.outboxes, add_to_lane)
            self.mempool.rebind(self.engine, add_to_lane)
            self.attestations.rebind(self.engine, add_certificate)
            self.checks.release_all()
        self.screen = ItemScreen(genesis.chain_id, self.mempool.by_bytes, self.mempool.check_header)
        self.pipeline = ExecutionPipeline(self.engine, self.delivery, self.checks)
        self.clock_skew = ClockSkewEstimator()
        self._start_rollback_detection(previous)

    def _start_rollback_detection(self, previous: Components | None) -> None:
        if self.config.index is None or not (self.vote_signer.can_sign and self.config.is_rollback_checked):
            return
        logged_view = max(self.vote_signer.highest_view, self.consensus.finalized_view)
        rollback = RollbackDetector(self.committee, self.config.index, logged_view)
        if previous is not None:  # The snapshot stands for the finalized blocks that it skips.
            previous.check_finalized(self.engine.header)
            rollback = previous.vote_signer.rollback or rollback
        self.vote_signer.rollback = rollback
        if self.lanes.own is not None:
            self.lanes.own.is_paused = not rollback.is_lane_confirmed

    def confirm_lane(self, peer: ValidatorIndex, have: Have) -> None:
        """Let this validator extend its lane once a quorum's HELLOs report no batch that it has forgotten (D3)."""
        rollback, own = self.vote_signer.rollback, self.lanes.own
        if rollback is not None and own is not None and own.is_paused:
            rollback.on_have(peer, have, own.top.position)
            own.is_paused = not rollback.is_lane_confirmed

    def check_finalized(self, header: BlockHeader) -> None:
        """Look for a proposal or batch that this validator has forgotten (D3)."""
        rollback, own = self.vote_signer.rollback, self.lanes.own
        if rollback is not None:
            rollback.check_finalized(header, None if own is None else own.top.position)

    def stop_signing_on_rollback(self) -> tuple[PersistVote, ...]:
        """Become an observer if the vote log has proved incomplete, and return the effect that records this (D3)."""
        if self.vote_signer.rollback is None or not self.vote_signer.rollback.is_detected:
            return ()
        self.observer_reason, self.vote_signer.rollback = ROLLBACK_REASON, None
        self._stop_signing()
        unsent = self.consensus.output.effects  # Votes that were cast just before the detection may conflict too.
        unsent[:] = [effect for effect in unsent if not isinstance(effect, Broadcast)]
        return (PersistVote(VoteRecord(RecordKind.ROLLBACK, self.committee.epoch, 0, ZERO_DIGEST)),)

    def _on_replayed(self, block: FinalizedBlock, executed: ExecutedBlock) -> None:
        self.certifier.on_replayed(executed)
        batches = ((batch.header.lane, len(decode_payload(batch.payload))) for batch in block.batches)
        self._replayed.append(classify_items(batches, executed))

    def _make_spam_window(self) -> SpamWindow:
        """Rebuild the per-lane spam statistics from the replayed blocks, since snapshots omit them (L9)."""
        genesis = self.config.genesis
        base = self.engine.height - len(self._replayed)
        spam = make_spam_window(base, genesis.parameters, self.committee.size)
        for items in self._replayed:
            spam.on_executed(items)
        return spam

    def _create_long_lived(self, add_to_lane: AddToLane | None, add_certificate: AddToLane | None) -> None:
        """Create the components that outlive a snapshot installation."""
        genesis, config = self.config.genesis, self.config
        self.mempool = Mempool(
            genesis.parameters,
            self.committee.size,
            config.index,
            self.engine,
            add_to_lane,
            config.is_gossip_enabled,
        )
        self.checks: ItemChecks = ItemChecks(self.mempool.by_bytes, self.committee.size)
        inclusion = RankedInclusion(config.index, self.committee.size, add_to_lane, DELIVERY_HEIGHTS_PER_RANK)
        max_lag = genesis.parameters.max_delivery_lag
        self.relay = MessageRelay(self.engine.outboxes, genesis.item_rules.executor_sets, inclusion, max_lag)
        self.attestations = AttestationExchange(
            genesis, config.verifier, config.index, config.executor, self.engine, add_certificate
        )
        rotation = PeerRotation() if config.index is None else None
        self.block_sync = BlockSync(genesis.chain_id, self.committee, config.verifier, rotation)
        self.state_sync = StateSync(
            genesis.chain_id, self.committee, config.verifier, config.retain_heights, config.index
        )
        self.block_server = BlockServer()
        self.snapshot_server = SnapshotServer()
        self.installer = SnapshotInstaller()
        self.peers: dict[ValidatorIndex, Have | None] = {}
        """The connected validators, each with the batches announced in its HELLO, or None until that arrives."""

    def _reuse_long_lived(self, previous: Components) -> None:
        self.mempool = previous.mempool
        self.checks = previous.checks
        self.relay = previous.relay
        self.attestations = previous.attestations
        self.block_sync = previous.block_sync
        self.state_sync = previous.state_sync
        self.block_server = previous.block_server
        self.snapshot_server = previous.snapshot_server
        self.installer = previous.installer
        self.peers = previous.peers

    @property
    def snapshot_need(self) -> SnapshotNeed:
        """Whether the node should run state sync, and why (R2).

        A node never does so after an alarm. Neither does an executor, because validators' snapshots omit the state of
        its external rollup (A9).
        """
        need = self._compute_need()
        is_disabled = need is not SnapshotNeed.NONE and (self.config.external_rollups or self.alarm is not None)
        return SnapshotNeed.NONE if is_disabled else need

    def _compute_need(self) -> SnapshotNeed:
        retain_heights = self.config.retain_heights
        return self.block_sync.get_snapshot_need(
            self.pipeline.delivered.height, retain_heights, self.state_sync.has_requested
        )

    @property
    def sync_state(self) -> str | None:
        """The progress or last failure of state sync in readable form, if there is any."""
        if self.config.external_rollups and self.alarm is None and self._compute_need() is SnapshotNeed.BLOCKS_PRUNED:
            return EXECUTOR_TOO_FAR_BEHIND
        return self.state_sync.describe()

    def find_conflicts(self, signed: SignedDigest) -> list[SignedDigest]:
        """Return the locally known signatures, possibly unverified, that may conflict with `signed` (X1-X6)."""
        if signed.kind is SignatureKind.BATCH_HEADER:
            return self.lanes.find_conflicts(signed)
        if signed.kind is SignatureKind.COMMITMENT:
            return self.certifier.find_conflicts(signed)
        return self.consensus.find_conflicts(signed)

    @property
    def alarm(self) -> str | None:
        """The safety violation that made this node stop signing, if any (C2, E2)."""
        return self._stored_alarm or self.consensus.alarm or self.certifier.alarm

    def stop_signing_on_alarm(self) -> None:
        """Disable signing in every component if any of them has detected a safety violation (C2, E2)."""
        if self.alarm is not None:
            self._stop_signing()

    def _stop_signing(self) -> None:
        self.vote_signer.stop()
        self.certifier.stop()
        self.lanes.stop()

    @property
    def role(self) -> str:
        """One of "validator", "observer", "executor" and "full"."""
        if self.config.index is None:
            return "full" if self.config.executor is None else "executor"
        return "validator" if self.vote_signer.can_sign else "observer"
