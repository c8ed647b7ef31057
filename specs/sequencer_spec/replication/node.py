"""The state of a node. Peers are named by id, and signers by their index in a committee."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from sequencer_spec.evidence import Equivocation, InvalidBatch, SignedDigest
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.executors.attester import Attester, Seat
from sequencer_spec.executors.client import Client, create_chain
from sequencer_spec.executors.pool import Pool
from sequencer_spec.peer_messages import DecryptionShares, GetSnapshotChunk, GetStateNodes, LinkReport, SnapshotManifest
from sequencer_spec.replication.ledger import Ledger
from sequencer_spec.signatures import get_public_key
from sequencer_spec.snapshots import MAX_INLINE_STATE_BYTES
from sequencer_spec.types.attestation import ExecutorVote
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import BlockHeader, FinalizedBlock, make_base_header
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, CommitmentVote
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.inbox import InboxBody, RangeVote
from sequencer_spec.types.primitives import Digest, Epoch, Height

CONNECT_WAIT_MS = 1_000
"""The first round of state sync waits this long for all validators to connect (R2f)."""


@dataclass(frozen=True)
class Settings:
    """The keys and settings that the operator has provided, such as a trusted epoch (E13) and a last one (U1)."""

    secret_key: bytes = b""
    l1_key: bytes = b""
    decryption_key: bytes = b""
    is_observer: bool = False
    trust: tuple[Epoch, Digest] | None = None
    last_epoch: Epoch | None = None
    max_inline_bytes: int = MAX_INLINE_STATE_BYTES
    seat: Seat | None = None
    history: Sequence[FinalizedBlock] = ()
    """The blocks from height 1 on, which the model executes in place of restoring a snapshot."""


@dataclass
class Rotation:
    """The state of requests for blocks or epoch changes, which go to one peer at a time (R2, E6b)."""

    last: int = -1
    deadline_ms: int | None = None
    """When the open request to `last` times out, if there is one."""

    def advance(self, peers: Collection[int]) -> None:
        """Direct the next request to the peer with the next higher id, or after the last to the first (R2, E6b)."""
        later = [peer for peer in peers if peer > self.last]
        self.last = min(later or peers)


@dataclass
class BlockSync(Rotation):
    """The requests for blocks (R2)."""

    has_source: bool = False
    """Whether `last` has not failed, so that it also gets the next request."""
    comparison_ms: int | None = None
    """When the open request next goes to other peers as well."""
    comparison: Rotation = field(default_factory=Rotation)
    earliest_copy_ms: int = 0
    """The open request is not compared before this time."""
    was_response_large: bool = False
    supplied: Height = 0
    """The highest block that a response has brought together with its batches."""
    next_ms: int = 0
    start: Height = 0
    """The first height of the latest request."""
    oldest: dict[int, Height] = field(default_factory=dict)
    """The lowest stored height of each peer whose latest response was empty."""
    unsupplied: dict[int, Height] = field(default_factory=dict)
    """The block that each peer last failed to supply, by an empty response or by none."""
    late: set[int] = field(default_factory=set)
    """The peers from which one late response is accepted."""
    proven: dict[Height, Digest] = field(default_factory=dict)
    """The digests that the walk backwards through a long run has shown to be final."""


@dataclass
class Download:
    """The requests for a snapshot or a large state, of which the model has one open at a time (R2f)."""

    providers: list[int]
    """The remaining providers, in the order of their turns."""
    request: GetSnapshotChunk | GetStateNodes
    asked: int | None = None


@dataclass
class StateSync:
    """A round of state sync (R2f)."""

    awaited: set[int] = field(default_factory=set)
    unverified: dict[int, SnapshotManifest] = field(default_factory=dict)
    offers: dict[int, SnapshotManifest] = field(default_factory=dict)
    deadline_ms: int | None = None
    """When the wait for offers ends. It is None between rounds."""
    chosen: SnapshotManifest | None = None
    providers: list[int] = field(default_factory=list)
    download: Download | None = None
    chunks: list[bytes] = field(default_factory=list)
    needed_state: tuple[Height, Digest | None] | None = None
    """While an executor waits for its rollup: the lowest height of an offer, and the certified root if any (A49c)."""


@dataclass
class Rounds:
    """What outlasts a round of state sync (R2f)."""

    next_ms: int
    """The earliest start of the next round. The first also starts once all validators are connected."""
    count: int = 0
    replay_height: Height = 0
    """The height that an executor must execute before its own state can complete a snapshot (A49)."""


@dataclass
class EpochState:
    """The state that a node discards when it enters the next epoch (E5c)."""

    number: Epoch = 0
    had_ended: bool = False
    """Whether the node knew of the epoch's end when it entered it (E6c)."""
    commitment_votes: list[CommitmentVote] = field(default_factory=list)
    l1_digest: Digest | None = None
    l1_votes: dict[int, bytes] = field(default_factory=dict)
    shares: dict[Height, list[tuple[int, ValidatorShares]]] = field(default_factory=dict)
    """The shares that have arrived, each with the peer that sent it."""
    early_shares: dict[int, dict[Height, int]] = field(default_factory=dict)
    """The sizes of each member's buffered messages."""
    invalid_senders: dict[Height, set[int]] = field(default_factory=dict)
    released: list[DecryptionShares] = field(default_factory=list)
    link_reports: dict[int, LinkReport] = field(default_factory=dict)
    """The latest report of each connected peer (F8)."""
    range_votes: dict[int, dict[int, RangeVote]] = field(default_factory=dict)
    """By validator and end index."""
    signed: dict[tuple[int, int, int], SignedDigest] = field(default_factory=dict)
    """The first signature on a commitment or batch, by kind, signer and number."""
    sharing_times_ms: dict[int, list[int]] = field(default_factory=dict)
    confirmations: set[int] = field(default_factory=set)
    """The members whose HELLOs have reported no unknown batch of the node's lane (D3b)."""
    notarized: set[int] = field(default_factory=set)
    """The views whose notarizations have arrived. The model gets no proposals, so it can only vote to finalize them."""
    relayed: list[bytes] = field(default_factory=list)
    """The relayed items that the node has put into its lane, and that no executed block has ordered (A14h, B4)."""
    queued: list[bytes] = field(default_factory=list)
    batched: int = 0
    """The number of queued items that are in the lane."""


class Node:
    """The store, the memory and the sent messages of a node that starts from the genesis (R1)."""

    def __init__(self, genesis: Genesis, settings: Settings, start_ms: int) -> None:
        """Start a node for the first time, with an empty store and vote log (D1)."""
        self.genesis = genesis
        self.settings = settings
        self.now_ms = start_ms
        self.deadlines: set[int] = set()
        self.sent: list[tuple[int, Any]] = []
        self.published: list[ExecutorVote | Bundle] = []
        self.banned: set[int] = set()
        self.lane: list[tuple[Epoch, bytes]] = []
        """All items that the node has put in batches."""
        self.lost_items: list[tuple[Epoch, bytes]] = []
        """The entries of `lane` whose batches the disk has lost."""
        self.has_alarm = False
        self.is_observer = settings.is_observer
        self.logged_epoch = 0
        self.client_chain = create_chain(genesis, settings.seat.rollup if settings.seat else 0)
        self.clear_store()
        self.clear_memory()

    def clear_store(self) -> None:
        """Reset the block store to the genesis, as at the first start or after the loss of the store (D1)."""
        self.ledger = Ledger(self.genesis)
        self.head = self.genesis.header
        self.commitment = self.ledger.commitments[0]
        self.stored: list[FinalizedBlock] = []
        self.signed_commitments: list[Commitment] = []
        """Those of the signed heights among the stored blocks."""
        self.batches: dict[Digest, Batch] = {}
        self.submitted: list[bytes] = []
        """The items of the node's clients that are not ordered."""
        self.certificate: CommitmentCertificate | None = None
        self.changes: list[EpochChange] = []
        self.committees: list[Committee] = [self.genesis.committee]
        self.evidence: list[Equivocation | InvalidBatch] = []
        self.preimages: dict[Digest, bytes] = {}
        """The verified nodes of large states."""
        self.client = Client(self.settings.seat.rollup if self.settings.seat else 0, self.client_chain)

    def clear_memory(self) -> None:
        """Forget what does not survive a restart (R1)."""
        self.peers: dict[int, Epoch | None] = {}
        """The connected peers, with the epoch of their latest HELLO."""
        self.heights: dict[int, Height] = {}
        self.newest_epochs: dict[int, Epoch] = {}
        """The newest epoch that each peer has named."""
        self.proven_height: Height = 0
        """The height of the highest valid head proof."""
        self.is_lag_known = False
        """Whether a peer has reported on the chain since the node started or installed a snapshot (A13e)."""

        self.waiting: list[FinalizedBlock] = []
        """The finalized blocks above the head."""
        self.decryption: Decryption | None = None
        """Set while the first waiting block lacks shares."""
        self.waiting_since_ms: int | None = None
        """Since when it has lacked its header, batches or shares."""

        self.block_sync = BlockSync()
        self.state_sync = StateSync()
        self.epoch_sync = Rotation()
        self.rounds = Rounds(next_ms=self.now_ms + CONNECT_WAIT_MS)

        self.ranges: list[InboxBody] = []
        """Those that the node has read from the L1 and not executed."""
        self.is_bridge_stopped = False
        self.deferred: int | None = None
        """While a snapshot is being persisted, the number of messages that have arrived."""
        self.pool = Pool()
        self.heard: list[Bundle] = []
        """The bundles that the current event has brought by gossip (A14n)."""
        self.attester = Attester(self.settings.seat, self.client) if self.settings.seat else None
        self.take_seat(self.head.epoch)

    def take_seat(self, epoch: Epoch) -> None:
        """Enter an epoch at startup or with a new key, and pause because the disk may be a backup (D3b)."""
        self.is_paused = True
        self.doubted: tuple[Epoch, int] | None = None
        """The epoch of the first quorum, and the last view there in which the key may have signed before (D3c)."""
        self.enter(epoch)

    def resume(self) -> None:
        """End the pause once a quorum has been heard (D3b), and doubt the current view and the next (D3c)."""
        self.is_paused = False
        view = self.get_parent(self.newest_header).view + 1
        if (self.epoch.number, view) != (0, 1):
            self.doubted = (self.epoch.number, view + 1)

    def may_have_signed_in(self, view: int) -> bool:
        """Return whether the key may have signed something in this view of the epoch before its start (D3c)."""
        if self.doubted is None:
            return False
        epoch, last_view = self.doubted
        if epoch == self.epoch.number:
            return view <= last_view
        has_later_view = any(block.header.epoch == epoch and block.header.view > last_view for block in self.stored)
        return self.epoch.number == epoch + 1 and not has_later_view and view <= 2

    def enter(self, epoch: Epoch) -> None:
        """Enter an epoch with fresh state, and note whether it is known to have ended already (E5c, E6c)."""
        self.epoch = EpochState(epoch, had_ended=epoch < max(len(self.changes), self.logged_epoch))
        self.logged_epoch = max(self.logged_epoch, epoch)
        self.index = self.find_own_index()

        self.block_sync.deadline_ms = None
        self.block_sync.late = set()
        self.block_sync.proven = {}

    def find_own_index(self) -> int | None:
        """Return the index of the node's consensus key in the current committee, or None if it is no member (E1)."""
        if not self.settings.secret_key:
            return None

        public_key = get_public_key(self.settings.secret_key)
        for index, validator in enumerate(self.committee.validators):
            if validator.public_key == public_key:
                return index
        return None

    def has_passed(self, deadline_ms: int) -> bool:
        """Return whether the clock has reached a deadline, and set a timer for it if not (G5c)."""
        if deadline_ms > self.now_ms:
            self.deadlines.add(deadline_ms)
        return deadline_ms <= self.now_ms

    def find_member(self, peer: int) -> int | None:
        """Return a peer's index if both nodes are members of the current epoch, and otherwise None (E6)."""
        ids = [validator.id for validator in self.committee.validators]
        return ids.index(peer) if self.index is not None and peer in ids else None

    def get_power(self, peers: Collection[int]) -> int:
        """Return the power of peers in the newest known committee, by which state sync weighs them (R2f)."""
        return sum(validator.power for validator in self.committees[-1].validators if validator.id in peers)

    def is_weak_quorum(self, peers: Collection[int]) -> bool:
        """Return whether peers have more power than may be faulty in the newest known committee (G1, R2)."""
        return self.get_power(peers) > self.committees[-1].fault_power

    def record_heights(self, signers: Iterable[int], height: Height) -> None:
        """Learn from a certificate that its connected signers have reached a height, and may be ahead (R2)."""
        for peer in {self.committee.validators[signer].id for signer in signers} & self.peers.keys():
            self.heights[peer] = max(height, self.heights.get(peer, 0))

    def get_digest(self, height: Height) -> Digest | None:
        """Return the digest of the node's own commitment, if it has executed that height (E2)."""
        return self.ledger.commitments[height].digest if height < len(self.ledger.commitments) else None

    @property
    def certified_height(self) -> Height:
        """The height of the newest commitment certificate, or 0 if there is none (E2)."""
        return self.certificate.height if self.certificate else 0

    @property
    def pruned(self) -> set[int]:
        """The peers that have reported the next block as pruned, which block sync skips (R2c)."""
        return {peer for peer, oldest in self.block_sync.oldest.items() if oldest > self.head.height + 1}

    @property
    def is_following(self) -> bool:
        """Whether the node syncs blocks continuously, as it is no member or knows that its epoch has ended (E6c)."""
        return self.index is None or len(self.changes) > self.epoch.number

    @property
    def is_lane_confirmed(self) -> bool:
        """Whether a quorum has reported that it holds no batch that this validator has forgotten (D3b)."""
        return self.index is not None and self.committee.is_quorum({self.index, *self.epoch.confirmations})

    def get_parent(self, header: BlockHeader) -> BlockHeader:
        """Return a header, or the base header that replaces it in the node's epoch (E5c)."""
        return make_base_header(header, self.committee.size) if header.epoch < self.epoch.number else header

    @property
    def committee(self) -> Committee:
        """The committee of the node's current epoch (E1)."""
        return self.committees[self.epoch.number]

    @property
    def newest_header(self) -> BlockHeader:
        """The header of the newest known finalized block, which may still wait for delivery (O1)."""
        return self.waiting[-1].header if self.waiting else self.head

    @property
    def is_closed(self) -> bool:
        """Whether the node has executed the closing block of its epoch (E3)."""
        return self.head.is_closing and self.head.epoch == self.epoch.number

    @property
    def is_before_trust(self) -> bool:
        """Whether the node has yet to accept the end of its trusted epoch (E13)."""
        if self.settings.trust is None:
            return False
        trusted_epoch, _ = self.settings.trust
        return len(self.changes) <= trusted_epoch

    @property
    def may_sign(self) -> bool:
        """Whether the node is a member that is no observer (D1), has no alarm (E2c) and is in a live epoch (E6c)."""
        is_barred = self.is_observer or self.has_alarm or self.epoch.had_ended
        return self.index is not None and not is_barred

    @property
    def is_voting(self) -> bool:
        """Whether the node votes in the view after that of its head, once that is notarized or times out (V11, V12)."""
        view = self.get_parent(self.head).view + 1
        is_withheld = view in self.epoch.notarized and self.may_have_signed_in(view)
        return self.may_sign and not self.is_paused and not is_withheld

    def send(self, peer: int, *messages: Any) -> None:
        """Record the effect of sending messages to one peer, in order (G5)."""
        self.sent += [(peer, message) for message in messages]

    def broadcast(self, message: Any) -> None:
        """Record the effect of sending a message to every connected peer (G5)."""
        self.sent += [(peer, message) for peer in self.peers]

    def ban(self, peer: int) -> None:
        """Ban and disconnect a peer that has sent an invalid message (R2, C2, and p2p.md, "Transport")."""
        self.banned.add(peer)
        self.disconnect(peer)

    def disconnect(self, peer: int) -> None:
        """Forget a disconnected peer, and abandon the requests for blocks, snapshots and epoch changes (R2, E6b)."""
        self.peers.pop(peer, None)
        self.epoch.link_reports.pop(peer, None)
        self.newest_epochs.pop(peer, None)
        self.block_sync.unsupplied.pop(peer, None)
        self.heights.pop(peer, None)
        self.block_sync.oldest.pop(peer, None)
        self.block_sync.late.discard(peer)
        self.state_sync.awaited.discard(peer)
        self.state_sync.offers.pop(peer, None)
        if self.state_sync.download is not None and peer in self.state_sync.download.providers:
            self.state_sync.download.providers.remove(peer)
        if self.epoch_sync.last == peer:
            self.epoch_sync.deadline_ms = None

        if self.block_sync.last == peer:
            self.block_sync.deadline_ms = None
            self.block_sync.has_source = False
