"""Build the parts of one replica from what the store kept."""

from __future__ import annotations

from collections import deque

from sequencer.consensus.certifier import CommitmentCertifier
from sequencer.consensus.core import Consensus
from sequencer.consensus.evidence_pool import EvidencePool
from sequencer.consensus.vote_signer import VoteSigner
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.interop.attestation_exchange import AttestationExchange
from sequencer.interop.message_relay import DELIVERY_HEIGHTS_PER_RANK, MessageRelay
from sequencer.interop.ranked_inclusion import RankedInclusion
from sequencer.lanes.lanes import Lanes
from sequencer.lanes.spam import WINDOW_BLOCKS, ItemClass, SpamWindow, make_spam_window
from sequencer.mempool.mempool import AddToLane, Mempool
from sequencer.ordering.delivery import DeliveryQueue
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
from sequencer.types.block import FinalizedBlock
from sequencer.types.evidence import SignedDigest
from sequencer.types.executed import ExecutedBlock
from sequencer.types.peer_messages import Have
from sequencer.types.primitives import ValidatorIndex
from sequencer.types.recovery import RecordKind, RecoveredState
from sequencer.types.signing import SignatureKind

EXECUTOR_TOO_FAR_BEHIND = "nobody keeps the next block, and no snapshot of others holds the state that executors keep"
"""Why an executor that was away for too long stays where it is. # A9 L7"""


class Components:
    """All parts of one replica, joined; executes stored blocks above the snapshot again."""

    def __init__(
        self,
        config: ReplicaConfig,
        recovery: RecoveredState,
        earlier: Components | None = None,
        restored: ExecutionEngine | None = None,
    ) -> None:
        """`earlier` parts hand on what a jump to a snapshot leaves as it is; `restored` stands on it. # R2"""
        genesis = config.genesis
        self.config = config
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
        signer = None if self.recovered.observer_reason is not None else config.signer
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
        self.own_votes = VoteSigner(
            genesis.chain_id,
            self.committee.epoch,
            signer,
            recovery.votes,
            recovery.certificates,
        )
        if earlier is not None:
            self.own_votes.raise_highest_view(earlier.consensus.view)
        self.consensus: Consensus = Consensus(
            genesis.chain_id,
            self.committee,
            genesis.parameters,
            config.index,
            self.own_votes,
            config.verifier,
            self.lanes,
            self.recovered.anchor,
        )
        self.delivery = DeliveryQueue(self.committee.seed, head, self.lanes)
        self.checks: ItemChecks = ItemChecks() if earlier is None else earlier.checks
        self.pipeline = ExecutionPipeline(self.engine, self.delivery, self.checks)
        proven = recovery.evidence if earlier is None else earlier.evidence.held
        self.evidence: EvidencePool = EvidencePool(genesis, config.index, config.verifier, proven, self.lanes.freeze)
        add_to_lane = self.lanes.add_item if lane_signer is not None else None
        add_certificate = self.lanes.add_certificate if lane_signer is not None else None
        if earlier is None:
            self._begin(add_to_lane, add_certificate)
        else:
            self._take_over(earlier)
            self.relay.rebind(self.engine.outboxes, add_to_lane)
            self.mempool.rebind(self.engine, add_to_lane)
            self.attestations.rebind(self.engine, add_certificate)

    def _on_replayed(self, block: FinalizedBlock, executed: ExecutedBlock) -> None:
        """A stored block was executed again. # R1 D1 L9"""
        self.certifier.on_replayed(executed)
        batches = ((batch.header.lane, len(decode_payload(batch.payload))) for batch in block.batches)
        self._replayed.append(classify_items(batches, executed))

    def _make_spam_window(self) -> SpamWindow:
        """What came before the replayed blocks is not known: a snapshot does not say it. # L9"""
        genesis = self.config.genesis
        base = self.engine.height - len(self._replayed)
        spam = make_spam_window(base, genesis.parameters, self.committee.size)
        for items in self._replayed:
            spam.on_executed(items)
        return spam

    def _begin(self, add_to_lane: AddToLane | None, add_certificate: AddToLane | None) -> None:
        """Make what does not depend on where execution stands."""
        genesis, config = self.config.genesis, self.config
        self.mempool = Mempool(
            genesis.parameters,
            self.committee.size,
            config.index,
            self.engine,
            add_to_lane,
            config.is_gossip_enabled,
        )
        door = RankedInclusion(config.index, self.committee.size, add_to_lane, DELIVERY_HEIGHTS_PER_RANK)
        max_lag = genesis.parameters.max_delivery_lag
        self.relay = MessageRelay(self.engine.outboxes, genesis.item_rules.executor_sets, door, max_lag)
        self.attestations = AttestationExchange(
            genesis, config.verifier, config.index, config.executor, self.engine, add_certificate
        )
        following = PeerRotation() if config.index is None else None
        self.block_sync = BlockSync(genesis.chain_id, self.committee, config.verifier, following)
        self.state_sync = StateSync(
            genesis.chain_id, self.committee, config.verifier, genesis.parameters.retain_heights, config.index
        )
        self.block_server = BlockServer()
        self.snapshot_server = SnapshotServer()
        self.installer = SnapshotInstaller()
        self.peers: dict[ValidatorIndex, Have | None] = {}
        """Connected validators, with what they said they hold when they connected."""

    def _take_over(self, earlier: Components) -> None:
        """Go on with what a jump leaves as it is."""
        self.mempool = earlier.mempool
        self.relay = earlier.relay
        self.attestations = earlier.attestations
        self.block_sync = earlier.block_sync
        self.state_sync = earlier.state_sync
        self.block_server = earlier.block_server
        self.snapshot_server = earlier.snapshot_server
        self.installer = earlier.installer
        self.peers = earlier.peers

    @property
    def snapshot_need(self) -> SnapshotNeed:
        """Tell whether only a snapshot leads further; a node that raised the alarm stays where it is. # R2

        So does an executor: others' snapshots do not hold the state that it alone keeps. # A9
        """
        need = self._compute_need()
        is_fixed = need is not SnapshotNeed.NONE and (self.config.external_rollups or self.alarm is not None)
        return SnapshotNeed.NONE if is_fixed else need

    def _compute_need(self) -> SnapshotNeed:
        retain_heights = self.config.genesis.parameters.retain_heights
        return self.block_sync.get_snapshot_need(
            self.pipeline.delivered.height, retain_heights, self.state_sync.has_requested
        )

    @property
    def sync_state(self) -> str | None:
        """What state sync does, or why nothing leads further; None if there is nothing to say."""
        if self.config.external_rollups and self.alarm is None and self._compute_need() is SnapshotNeed.BLOCKS_PRUNED:
            return EXECUTOR_TOO_FAR_BEHIND
        return self.state_sync.describe()

    def find_conflicts(self, statement: SignedDigest) -> list[SignedDigest]:
        """Return what is held here, verified or not, that may contradict the statement. # X1-X6"""
        if statement.kind is SignatureKind.BATCH_HEADER:
            return self.lanes.find_conflicts(statement)
        if statement.kind is SignatureKind.COMMITMENT:
            return self.certifier.find_conflicts(statement)
        return self.consensus.find_conflicts(statement)

    @property
    def alarm(self) -> str | None:
        """Why this node stopped signing; None while all is well. # C2 E2"""
        return self.consensus.alarm or self.certifier.alarm

    def stop_signing_on_alarm(self) -> None:
        """Sign nothing more, of any kind, once this node has found that it or more than F of power is wrong. # C2 E2"""
        if self.alarm is not None:
            self.own_votes.stop()
            self.certifier.stop()
            self.lanes.stop()

    @property
    def role(self) -> str:
        """validator, observer, executor or full."""
        if self.config.index is None:
            return "full" if self.config.executor is None else "executor"
        return "validator" if self.own_votes.can_sign else "observer"
