"""Construct a replica's components from its stored state and wire them together.

`Replica` does this at startup, and again for each new epoch and after state sync has installed a snapshot. Components
that do not depend on the chain position, such as the mempool and the peer table, are then carried over. These know
peers by their ids. The components of one epoch know them by their indices in its committee.

A lane is one validator's hash chain of batches. Executors are dedicated nodes that run an external rollup in place of
the validators. An observer is a validator that lost its record of signed votes and no longer signs. A node raises the
alarm and stops signing when it detects a safety violation.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace

from sequencer.execution.atomicity.inbox import read_inbox_position
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.staking.unbonding import get_staking_rules
from sequencer.ordering.consensus.core import Consensus
from sequencer.ordering.consensus.finality import Anchor
from sequencer.ordering.consensus.rollback import MAX_RESUME_AGE_MS, ROLLBACK_REASON, RollbackDetector
from sequencer.ordering.consensus.vote_signer import VoteSigner
from sequencer.ordering.delivery import DeliveryQueue
from sequencer.ordering.lanes.lanes import Lanes
from sequencer.ordering.lanes.spam import WINDOW_BLOCKS, ItemClass, SpamWindow, make_spam_window
from sequencer.ordering.mempool.mempool import Mempool
from sequencer.ordering.mempool.screening import ItemScreen
from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.epoch_change import Membership
from sequencer.protocol.chain.evidence import SignedDigest
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.committee import Committee
from sequencer.protocol.errors import UnknownEpochError
from sequencer.protocol.host.effects import BanPeer, Broadcast, Effect, PersistVote, Send
from sequencer.protocol.host.peer_messages import GetBatches, Have, Hello
from sequencer.protocol.host.recovery import RecordKind, RecoveredState, VoteRecord
from sequencer.protocol.items.encrypted_bundle import get_block_capacity
from sequencer.protocol.light.follower import CommitteeFollower
from sequencer.protocol.light.trust import get_trusting_period_ms
from sequencer.protocol.primitives import Height, Instant, Tip, ValidatorId, ValidatorIndex
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.protocol.signing import SignatureKind
from sequencer.replica.attestation.attestation_exchange import AttestationExchange
from sequencer.replica.certification.certifier import CommitmentCertifier
from sequencer.replica.certification.epoch_end import EpochEnd
from sequencer.replica.certification.evidence_pool import EvidencePool
from sequencer.replica.certification.l1_certifier import L1Certifier
from sequencer.replica.certification.share_exchange import ShareExchange
from sequencer.replica.clock_skew import ClockSkewEstimator
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.item_checks import ItemChecks
from sequencer.replica.pipeline import ExecutionPipeline, classify_items
from sequencer.replica.recovery import find_own_tip, recover, select_epochs
from sequencer.replica.relays.accuser import Accuser
from sequencer.replica.relays.inbox_relay import InboxRelay
from sequencer.replica.relays.message_relay import DELIVERY_HEIGHTS_PER_RANK, MessageRelay
from sequencer.replica.relays.ranked_inclusion import RankedInclusion
from sequencer.replica.snapshot_installer import SnapshotInstaller
from sequencer.replica.snapshot_schedule import SnapshotSchedule
from sequencer.replica.sync.block_sync import BlockSync
from sequencer.replica.sync.epoch_sync import EpochSync
from sequencer.replica.sync.servers import BlockServer, SnapshotServer
from sequencer.replica.sync.state_sync import SnapshotNeed, StateSync

EXECUTOR_TOO_FAR_BEHIND = "cannot sync: peers have pruned the next block, and their snapshots omit this rollup"
"""The sync status of an executor that was offline for longer than peers retain blocks (A9, L7)."""
TRUST_EXPIRED = (
    "cannot sync: peers have pruned the next block, and this node's newest committee is too old to vouch for a "
    "snapshot; set sync.trust in config.toml to what `sequencer light` prints on a node that you trust"
)


class Components:
    """The components of one replica. Construction replays the stored blocks above the latest snapshot."""

    index: ValidatorIndex | None
    """This node's index in `committee`, or None if it is not a member."""
    lanes: Lanes
    delivery: DeliveryQueue
    snapshot_schedule: SnapshotSchedule
    _keys: PrivateKeys | None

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
            recovery: The state read from the store, or the result of `previous.make_next_epoch_state`.
            previous: The components being replaced, if a snapshot was just installed or an epoch has ended (R2, E5).
            restored: An engine that already holds the state after `recovery.snapshot_header`.
        """
        genesis = config.genesis
        self.config = config
        self._stored_alarm = recovery.alarm
        self.follower: CommitteeFollower = (
            CommitteeFollower(genesis, config.verifier, recovery.epoch_changes, config.trust)
            if previous is None
            else previous.follower
        )
        self._restore_execution(recovery, restored)
        is_next_epoch = previous is not None and previous.engine is self.engine
        if previous is not None and is_next_epoch:
            self.snapshot_schedule = previous.snapshot_schedule
        self.committee: Committee = self.engine.committees.get_committee(self.engine.header.epoch + is_next_epoch)
        """The committee of the epoch in which these components run."""
        self._redirected_fetches = 0
        self.index, self._keys = config.find_member(self.committee)
        self.key_mismatch = config.find_key_mismatch(self.committee)
        head = self.engine.header.get_base(self.committee.size) if is_next_epoch else self.engine.header
        # An observer keeps this key. Shares depend only on the finalized block, so they cannot conflict (H7).
        decryption_key = None if self._keys is None else self._keys.decryption_key
        self.shares = ShareExchange(self.committee, self.index, decryption_key, head.height)
        self._create_epoch_components(recovery, head, previous)
        evidence = recovery.evidence if previous is None else previous.evidence.held
        self.evidence: EvidencePool = EvidencePool(
            genesis,
            self.index,
            config.verifier,
            evidence,
            self.lanes.freeze,
            self.follower,
            self.committee.epoch,
            is_verified=previous is not None,
        )
        add_to_lane = None if self.lanes.own is None else self.lanes.add_item
        self.accuser = Accuser(self.engine, get_staking_rules(genesis), self.committee, self.index, add_to_lane)
        if previous is None:
            self._create_long_lived()
        else:
            self._reuse_long_lived(previous)
        self._bind_long_lived()
        self.screen = ItemScreen(genesis.chain_id, self.mempool.by_bytes, self.mempool.check_header)
        self.pipeline = ExecutionPipeline(self.engine, self.delivery, self.checks, head, config.verifier)
        self._start_rollback_detection(previous)

    def _restore_execution(self, recovery: RecoveredState, restored: ExecutionEngine | None) -> None:
        config, genesis = self.config, self.config.genesis
        logged = {record.number: record.digest for record in recovery.votes if record.kind is RecordKind.COMMITMENT}
        self.certifier: CommitmentCertifier = CommitmentCertifier(
            genesis.chain_id,
            genesis.committee,
            genesis.parameters,
            None,
            None,
            config.verifier,
            recovery.commitment,
            logged,
        )
        window = genesis.parameters.max_delivery_lag + WINDOW_BLOCKS
        self._replayed: deque[list[tuple[ValidatorIndex, ItemClass]]] = deque(maxlen=window)
        self._previous_header = recovery.snapshot_header
        self._closing: BlockHeader | None = None
        """The closing block that precedes the epoch of the last replayed block, if replay has passed it."""
        self.recovered = recover(config, recovery, self._on_replayed, restored)
        self.engine: ExecutionEngine = self.recovered.engine
        self.snapshot_schedule = self.recovered.snapshot_schedule
        if not self.recovered.replayed and self.engine.height:
            self.certifier.on_restored(self.engine.height, self.engine.commitment.digest, self.engine.header.is_closing)

    def _create_epoch_components(
        self, recovery: RecoveredState, head: BlockHeader, previous: Components | None
    ) -> None:
        config, genesis, epoch = self.config, self.config.genesis, self.committee.epoch
        # mutant: old_epoch_wal.2
        self.stored = select_epochs(recovery, lambda each: each == epoch)
        """The stored records of this epoch."""
        self._stored_later: RecoveredState = select_epochs(recovery, lambda each: each > epoch)
        self.unordered = [each for each in recovery.batches if each.header.epoch < epoch and self._is_own(each)]
        """This validator's batches that earlier epochs ended without ordering (E5)."""
        own_tip, self.observer_reason = self._check_vote_log(head)
        # mutant: signs_in_past_epoch
        self.is_catching_up = epoch < max(self.follower.epoch, recovery.vote_log_epoch)
        """Whether the epoch had already ended when the node entered it. The node then signs nothing (E6)."""
        if self.observer_reason is not None or self.is_catching_up:
            self._keys = None
        signer = None if self._keys is None else self._keys.signer
        start = self.engine.get_epoch_start(epoch)
        self.certifier.start_epoch(self.committee, self.index, signer, start.height)
        self.lanes = Lanes(
            genesis.chain_id,
            self.committee,
            genesis.parameters,
            self.index,
            signer if config.is_lane_enabled else None,
            config.verifier,
            head.cut,
            own_tip,
            config.is_optimistic,
            has_vote_log=signer is not None,
            spam=self._make_spam_window(start.height),
        )
        self.vote_signer = VoteSigner(genesis.chain_id, epoch, signer, self.stored.votes, self.stored.certificates)
        if previous is not None and previous.committee.epoch == epoch:
            self.vote_signer.raise_highest_view(previous.consensus.view)
        self._start_time_ms = start.time_ms
        closing_time_ms = start.time_ms + genesis.parameters.epoch_ms
        finalized = self.stored.finalized_header or self._find_final_without_certificate(recovery, head)
        anchor = Anchor(head, finalized, self.stored.finalization, self.stored.headers, closing_time_ms)
        self.consensus: Consensus = Consensus(
            genesis.chain_id,
            self.committee,
            genesis.parameters,
            self.index,
            self.vote_signer,
            config.verifier,
            self.lanes,
            anchor,
        )
        self.delivery = DeliveryQueue(self.committee.seed, head, self.lanes)
        self.l1_certifier = L1Certifier(self.committee, self.index)
        self.epoch_end = EpochEnd(config, self.committee, self.follower, self.engine, self.certifier, self.l1_certifier)

    def _find_final_without_certificate(self, recovery: RecoveredState, head: BlockHeader) -> BlockHeader:
        """Return the header from which consensus starts if the store has no finalization of this epoch.

        In a synced range only the last block needs one, and blocks below the snapshot may be pruned (R2, L7).
        """
        if recovery.snapshot_header is not None and recovery.snapshot_header.epoch == head.epoch:
            return recovery.snapshot_header
        closing = self._closing or recovery.snapshot_header
        return self.config.genesis.header if closing is None else closing.get_base(self.committee.size)

    def _is_own(self, batch: Batch) -> bool:
        try:
            return self.config.find_member(self.follower.get_committee(batch.header.epoch))[0] == batch.header.lane
        except UnknownEpochError:
            return False

    def _check_vote_log(self, head: BlockHeader) -> tuple[Tip | None, str | None]:
        """Return this validator's latest undelivered batch, and the reason why it must not sign, if any (D1, D3)."""
        if self.index is None or self._keys is None:
            return None, self.stored.observer_reason
        own_tip, reason = find_own_tip(self.index, self.stored, head.cut)
        public_key = self._keys.signer.public_key
        if any(each.kind is RecordKind.ROLLBACK and each.digest == public_key for each in self.stored.votes):
            reason = ROLLBACK_REASON
        return own_tip, self.stored.observer_reason or reason

    @property
    def has_epoch_ended(self) -> bool:
        """Whether the node has the proof that its epoch has ended. It may still have blocks of it to execute."""
        return self.follower.epoch > self.committee.epoch

    @property
    def may_enter_next_epoch(self) -> bool:
        """Whether the node has finished its epoch and can replace these components (E5)."""
        return self.epoch_end.is_complete and self.alarm is None and not self.installer.is_running

    def make_next_epoch_state(self) -> RecoveredState:
        """Return the state from which the next epoch starts. It matches what the store would return (E5)."""
        own = () if self.index is None else self.lanes.list_unfinalized(self.index)
        return replace(
            self._stored_later,
            snapshot_header=self.engine.header,
            commitment=self.certifier.certificate,
            batches=(*own, *self._stored_later.batches),
        )

    def list_abandoned(self, committee: Committee) -> list[Batch]:
        """Return the unordered batches of the validators that are not connected or not in the next committee (E5)."""
        return [
            batch
            for index, validator in enumerate(self.committee.validators)
            if index != self.index and not (validator.id in self.peers and validator.id in committee.indices)
            for batch in self.lanes.list_unfinalized(index)
        ]

    def make_membership(self) -> Membership:
        """Return the current committee and the validators to stay connected to (E6)."""
        epoch = self.committee.epoch
        committees = [*map(self.engine.committees.get_committee, range(max(0, epoch - 1), epoch + 2))]
        if self.follower.epoch > epoch + 1:
            committees.append(self.follower.committee)
        validators = {validator.id: validator for committee in committees for validator in committee.validators}
        return Membership(self.committee, self.index, tuple(validators[each] for each in sorted(validators)))

    def address(self, effects: list[Effect]) -> list[Effect]:
        """Replace the index of the peer with its id in the effects of this epoch's components."""
        return [self._address(each) if isinstance(each, Send | BanPeer) else each for each in effects]

    def _address(self, effect: Send | BanPeer) -> Effect:
        peer = self.committee.validators[effect.peer].id
        is_fetch = isinstance(effect, Send) and isinstance(effect.message, GetBatches)
        if is_fetch and self.has_epoch_ended and self.peers and peer not in self.peers:
            # The members of an old committee may all be gone, and any peer can serve a finalized batch.
            self._redirected_fetches += 1
            peer = sorted(self.peers)[self._redirected_fetches % len(self.peers)]
        return effect if peer == effect.peer else replace(effect, peer=peer)

    @property
    def keys(self) -> PrivateKeys | None:
        """The keys with which this node signs in this epoch, if it does."""
        return self._keys

    def pause_if_stale(self, now: Instant) -> None:
        """At startup, withhold votes and proposals until a quorum has been heard if the store may be a backup (D3)."""
        is_stale = now.wall_ms - self.engine.header.time_ms > MAX_RESUME_AGE_MS
        self.vote_signer.is_paused = is_stale and self.config.is_rollback_checked
        if self.vote_signer.rollback is not None:
            self._pause_until_confirmed(self.vote_signer.rollback)

    def _start_rollback_detection(self, previous: Components | None) -> None:
        self.vote_signer.is_paused = previous is not None and previous.vote_signer.is_paused
        if self.index is None or not (self.vote_signer.can_sign and self.config.is_rollback_checked):
            return
        logged_view = max(self.vote_signer.highest_view, self.consensus.finalized_view)
        rollback = RollbackDetector(self.committee, self.index, logged_view)
        if previous is not None and previous.committee.epoch == self.committee.epoch:
            previous.check_finalized(self.engine.header)  # The snapshot stands for the blocks that it skips.
            rollback = previous.vote_signer.rollback or rollback
        elif self.stored.vote_log_epoch < self.committee.epoch:
            # The log has no record of this epoch, so nothing in a snapshot of it may be this validator's work.
            rollback = RollbackDetector(self.committee, self.index, 0)
            rollback.check_finalized(self.consensus.head, None if self.lanes.own is None else 0)
        self.vote_signer.rollback = rollback
        self._pause_until_confirmed(rollback)

    def _pause_until_confirmed(self, rollback: RollbackDetector) -> None:
        self.vote_signer.is_paused &= not rollback.is_lane_confirmed
        if self.lanes.own is not None:
            self.lanes.own.is_paused = not rollback.is_lane_confirmed

    def confirm_lane(self, peer: ValidatorIndex, have: Have, now: Instant) -> None:
        """Let this validator sign once a quorum's HELLOs report no batch that it has forgotten (D3)."""
        rollback, own = self.vote_signer.rollback, self.lanes.own
        if rollback is not None and not rollback.is_lane_confirmed:
            was_paused = self.vote_signer.is_paused
            rollback.on_have(peer, have, U64_MAX if own is None else own.top.position)
            self._pause_until_confirmed(rollback)
            if was_paused and not self.vote_signer.is_paused:
                self.consensus.recheck(now)

    def check_finalized(self, header: BlockHeader) -> None:
        """Look for a proposal or batch that this validator has forgotten (D3)."""
        rollback, own = self.vote_signer.rollback, self.lanes.own
        if rollback is not None:
            rollback.check_finalized(header, None if own is None else own.top.position)

    def stop_signing_on_rollback(self) -> tuple[PersistVote, ...]:
        """Become an observer if the vote log has proved incomplete, and return the effect that records this (D3)."""
        if self.vote_signer.rollback is None or not self.vote_signer.rollback.is_detected:
            return ()
        assert self.index is not None
        epoch, public_key = self.committee.epoch, self.committee.validators[self.index].public_key
        record = VoteRecord(RecordKind.ROLLBACK, epoch, 0, public_key)
        self._stored_later = replace(self._stored_later, votes=(*self._stored_later.votes, record))
        self.observer_reason, self.vote_signer.rollback = ROLLBACK_REASON, None
        self._stop_signing()
        unsent = self.consensus.output.effects  # Votes that were cast just before the detection may conflict too.
        unsent[:] = [effect for effect in unsent if not isinstance(effect, Broadcast)]
        return (PersistVote(record),)

    def _on_replayed(self, block: FinalizedBlock, executed: ExecutedBlock) -> None:
        self.certifier.on_replayed(executed)
        if self._previous_header is not None and self._previous_header.is_closing:
            self._closing = self._previous_header
            self._replayed.clear()
        self._previous_header = block.header
        batches = ((batch.header.lane, len(decode_payload(batch.payload))) for batch in block.batches)
        self._replayed.append(classify_items(batches, executed))

    def _make_spam_window(self, epoch_start: Height) -> SpamWindow:
        """Rebuild the per-lane spam statistics from the replayed blocks, since snapshots omit them (L9)."""
        genesis = self.config.genesis
        base = self.engine.height - len(self._replayed)
        spam = make_spam_window(base, genesis.parameters, self.committee.size, epoch_start)
        for items in self._replayed:
            spam.on_executed(items)
        return spam

    def _create_long_lived(self) -> None:
        """Create the components that outlive an epoch and a snapshot installation."""
        genesis, config, size = self.config.genesis, self.config, self.committee.size
        self.mempool: Mempool = Mempool(genesis.parameters, size, None, self.engine, None, config.is_gossip_enabled)
        self.checks: ItemChecks = ItemChecks(self.mempool.by_bytes, size)
        self._delivery_inclusion: RankedInclusion = RankedInclusion(None, size, None, DELIVERY_HEIGHTS_PER_RANK)
        self._certificate_inclusion: RankedInclusion = RankedInclusion(None, size, None)
        max_lag = genesis.parameters.max_delivery_lag
        self.relay: MessageRelay = MessageRelay(
            self.engine.outboxes, genesis.item_rules.executor_sets, self._delivery_inclusion, max_lag
        )
        self.attestations: AttestationExchange = AttestationExchange(
            genesis, config.verifier, bool(config.keys), config.executor, self.engine, self._certificate_inclusion
        )
        executed = read_inbox_position(self.engine.get_system_value)
        self.inbox: InboxRelay = InboxRelay(genesis.chain_id, self.committee, config.verifier, executed)
        self.block_sync: BlockSync = BlockSync(genesis.chain_id, self.committee, config.verifier, l1=genesis.l1)
        self.state_sync: StateSync = StateSync(
            genesis.chain_id, self.follower.committee, config.verifier, config.retain_heights, self.index, self.follower
        )
        self.epoch_sync: EpochSync = EpochSync()
        self.block_server: BlockServer = BlockServer()
        self.snapshot_server: SnapshotServer = SnapshotServer()
        self.installer: SnapshotInstaller = SnapshotInstaller()
        self.clock_skew: ClockSkewEstimator = ClockSkewEstimator()
        self.peers: dict[ValidatorId, Hello | None] = {}
        """The connected validators, each with its latest HELLO, or None until one arrives."""

    def _reuse_long_lived(self, previous: Components) -> None:
        self.mempool = previous.mempool
        self.checks = previous.checks
        self._delivery_inclusion = previous._delivery_inclusion
        self._certificate_inclusion = previous._certificate_inclusion
        self.relay = previous.relay
        self.inbox = previous.inbox
        self.attestations = previous.attestations
        self.block_sync = previous.block_sync
        self.state_sync = previous.state_sync
        self.epoch_sync = previous.epoch_sync
        self.block_server = previous.block_server
        self.snapshot_server = previous.snapshot_server
        self.installer = previous.installer
        self.clock_skew = previous.clock_skew
        self.peers = previous.peers
        self.relay.rebind(self.engine.outboxes)
        self.attestations.rebind(self.engine)
        self.checks.release_all()
        self.block_sync.rebind(self.committee)

    def _bind_long_lived(self) -> None:
        """Connect the long-lived components to this epoch's committee and lane."""
        has_lane, size = self.lanes.own is not None, self.committee.size
        add_to_lane = self.lanes.add_item if has_lane else None
        encrypted_per_block = get_block_capacity(allocate_shares(self.committee))
        self.mempool.rebind(size, self.index, self.engine, add_to_lane, encrypted_per_block)
        self._delivery_inclusion.rebind(self.index, size, add_to_lane, self.committee.epoch)
        add_certificate = self.lanes.add_certificate if has_lane else None
        self._certificate_inclusion.rebind(self.index, size, add_certificate, self.committee.epoch)
        self.inbox.rebind(self.committee, self.index, add_certificate)
        self.update_inbox()
        self.update_block_sync()

    def update_inbox(self) -> None:
        """Tell the inbox relay how many entries have been executed (B4)."""
        if self.config.genesis.l1 is not None:
            self.inbox.on_executed(self.engine.height, read_inbox_position(self.engine.get_system_value))

    def update_block_sync(self) -> None:
        """Sync continuously unless this node takes part in the newest known epoch (R2, E6)."""
        self.block_sync.peer_committee = self.follower.committee
        self.block_sync.set_continuous(self.index is None or self.has_epoch_ended, self.peers)

    def update_trust(self, now: Instant) -> None:
        """Find the first epoch whose snapshots can be believed, by its start and never by peers' claims (E13)."""
        genesis, trusted = self.config.genesis, self.follower.trusted_change
        starts = [(self.committee.epoch, self._start_time_ms)]
        if trusted is not None:
            starts.append((trusted.epoch + 1, trusted.commitment.time_ms))
        oldest_ms = now.wall_ms - genesis.parameters.epoch_ms - get_trusting_period_ms(genesis)
        self.state_sync.first_trusted_epoch = min((epoch for epoch, ms in starts if ms > oldest_ms), default=None)

    @property
    def snapshot_need(self) -> SnapshotNeed:
        """Whether the node should run state sync, and why (R2).

        A node never does so after an alarm. Neither does an executor, because validators' snapshots omit the state of
        its external rollup (A9). It also needs a committee that it trusts (E13).
        """
        if self.follower.is_before_trust or self.state_sync.first_trusted_epoch is None:
            return SnapshotNeed.NONE
        need = self._compute_need()
        is_disabled = need is not SnapshotNeed.NONE and (self.config.external_rollups or self.alarm is not None)
        return SnapshotNeed.NONE if is_disabled else need

    def _compute_need(self) -> SnapshotNeed:
        retain_heights = self.config.retain_heights
        knows_heights = self.state_sync.has_requested or self.index is not None  # A member's peers send it HELLOs.
        return self.block_sync.get_snapshot_need(self.pipeline.supplied_height, retain_heights, knows_heights)

    @property
    def sync_state(self) -> str | None:
        """The progress or last failure of state sync in readable form, if there is any."""
        if self.config.external_rollups and self.alarm is None and self._compute_need() is SnapshotNeed.BLOCKS_PRUNED:
            return EXECUTOR_TOO_FAR_BEHIND
        if self.follower.is_before_trust:
            return f"fetching epoch changes up to sync.trust, now at epoch {self.follower.epoch}"
        if self.state_sync.first_trusted_epoch is None and self._compute_need() is SnapshotNeed.BLOCKS_PRUNED:
            return TRUST_EXPIRED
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
        return self._stored_alarm or self.consensus.alarm or self.certifier.alarm or self.engine.insolvency

    def stop_signing_on_alarm(self) -> None:
        """Disable signing in every component if any of them has detected a safety violation (C2, E2)."""
        if self.alarm is not None:
            self._stop_signing()

    def _stop_signing(self) -> None:
        self._keys = None
        self.vote_signer.stop()
        self.certifier.stop()
        self.lanes.stop()

    @property
    def role(self) -> str:
        """One of "validator", "observer", "executor" and "full"."""
        if self.index is None:
            return "full" if self.config.executor is None else "executor"
        return "validator" if self.observer_reason is None and self.alarm is None else "observer"
