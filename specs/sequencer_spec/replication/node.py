"""The state of a node. Peers are named by id, and signers by their index in a committee."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from sequencer_spec.attestation.attester import Attester, Seat
from sequencer_spec.attestation.client import Chain, Client
from sequencer_spec.attestation.pool import Pool
from sequencer_spec.evidence import Equivocation, InvalidBatch, SignedDigest
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.peer_messages import DecryptionShares, GetSnapshotChunk, GetStateNodes, SnapshotManifest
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


@dataclass(frozen=True)
class Settings:
    """What the operator has provided."""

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
    """Requests that go to one peer at a time."""

    last: int = -1
    deadline_ms: int | None = None
    """When the open request to `last` times out, if there is one."""

    def advance(self, peers: Iterable[int]) -> None:
        """Turn to the next of the peers."""
        self.last = min(peers, key=lambda peer: (peer <= self.last, peer))


@dataclass
class BlockSync(Rotation):
    """The requests for blocks (R2)."""

    switch_ms: int = 0
    """When the node leaves its current peer."""
    next_ms: int = 0
    start: Height = 0
    """The first height of the latest request."""
    oldest: dict[int, Height] = field(default_factory=dict)
    """The lowest stored height of each peer whose latest response was empty."""
    late: set[int] = field(default_factory=set)
    """The peers from which one late response is accepted."""
    proven: dict[Height, Digest] = field(default_factory=dict)
    """The digests that the walk backwards through a long run has shown to be final."""


@dataclass
class Download:
    """The requests for a snapshot or a large state, of which one is open at a time."""

    timeouts: dict[int, int]
    """The remaining providers in the order of their turns, each with its consecutive timeouts."""
    deadline_ms: int
    request: GetSnapshotChunk | GetStateNodes
    asked: int | None = None
    timeout_ms: int = 0


@dataclass
class StateSync:
    """A round of state sync (R2)."""

    awaited: set[int] = field(default_factory=set)
    unverified: dict[int, SnapshotManifest] = field(default_factory=dict)
    offers: dict[int, SnapshotManifest] = field(default_factory=dict)
    deadline_ms: int | None = None
    """When the wait for offers ends. It is None between rounds."""
    chosen: SnapshotManifest | None = None
    chosen_ms: int = 0
    providers: list[int] = field(default_factory=list)
    download: Download | None = None
    chunks: list[bytes] = field(default_factory=list)
    needed_state: tuple[Height, Digest | None] | None = None
    """While an executor waits for its rollup: the lowest height of an offer, and the certified root if any (A49)."""


@dataclass
class Backoff:
    """What outlasts a round of state sync (R2)."""

    next_ms: int
    """The earliest start of the next round. The first also starts once all validators are connected."""
    rounds: int = 0
    pause_ms: int = 1_000
    factor: int = 1
    slow_until_ms: dict[int, int] = field(default_factory=dict)
    excluded_until_ms: dict[int, int] = field(default_factory=dict)
    offences: Counter[int] = field(default_factory=Counter)


@dataclass
class EpochState:
    """What a node forgets when it enters an epoch."""

    number: Epoch = 0
    had_ended: bool = False
    """Whether the node knew of the epoch's end when it entered it (E6)."""
    commitment_votes: list[CommitmentVote] = field(default_factory=list)
    l1_digest: Digest | None = None
    l1_votes: dict[int, bytes] = field(default_factory=dict)
    shares: dict[Height, list[tuple[int, ValidatorShares]]] = field(default_factory=dict)
    """The shares that have arrived, each with the peer that sent it."""
    early_shares: dict[int, dict[Height, int]] = field(default_factory=dict)
    """The sizes of each member's buffered messages."""
    invalid_senders: dict[Height, set[int]] = field(default_factory=dict)
    released: list[DecryptionShares] = field(default_factory=list)
    range_votes: dict[int, dict[int, RangeVote]] = field(default_factory=dict)
    """By validator and end index."""
    signed: dict[tuple[int, int, int], SignedDigest] = field(default_factory=dict)
    """The first signature on a commitment or batch, by kind, signer and number."""
    report_times: dict[int, list[int]] = field(default_factory=dict)
    confirmations: set[int] = field(default_factory=set)
    """The members whose HELLOs have reported no unknown batch of the node's lane (D3)."""
    first_heights: dict[bytes, Height] = field(default_factory=dict)
    """Since when each ranked item would take effect."""
    seen_heights: dict[Digest, Height] = field(default_factory=dict)
    added: dict[bytes, tuple[Digest, Height]] = field(default_factory=dict)
    """The subject of each ranked item that the node has added, and the height at which it did."""
    queued: list[bytes] = field(default_factory=list)
    batched: int = 0
    """The number of queued items that are in the lane."""


class Node:
    """A node that starts from the genesis."""

    def __init__(self, genesis: Genesis, settings: Settings, start_ms: int) -> None:
        self.genesis, self.settings, self.now_ms = genesis, settings, start_ms
        self.deadlines: set[int] = set()
        self.sent: list[tuple[int, Any]] = []
        self.published: list[ExecutorVote | Bundle] = []
        self.banned: set[int] = set()
        self.lane: list[tuple[Epoch, bytes]] = []
        """All items that the node has put in batches."""
        self.has_alarm, self.is_observer, self.logged_epoch = False, settings.is_observer, 0
        self.client_chain = Chain()
        self.clear_store()
        self.clear_memory()

    def clear_store(self) -> None:
        """Forget what the block store holds."""
        self.ledger = Ledger(self.genesis)
        self.head, self.commitment = self.genesis.header, self.ledger.commitments[0]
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
        self.claims: dict[int, Epoch] = {}
        """The newest epoch that each peer has named."""
        self.proven_height: Height = 0
        """The height of the highest valid head proof."""
        self.is_lag_known = False
        """Whether a peer has reported on the chain since the node started or installed a snapshot (A13)."""
        self.waiting: list[FinalizedBlock] = []
        """The finalized blocks above the head."""
        self.decryption: Decryption | None = None
        """Set while the first waiting block lacks shares."""
        self.waiting_since_ms: int | None = None
        """Since when it has lacked its header, batches or shares."""
        self.block_sync, self.state_sync, self.epoch_sync = BlockSync(), StateSync(), Rotation()
        self.backoff = Backoff(self.now_ms + 1_000)
        self.ranges: list[InboxBody] = []
        """Those that the node has read from the L1 and not executed."""
        self.is_bridge_stopped = False
        self.deferred: int | None = None
        """While a snapshot is being persisted, the number of messages that have arrived."""
        self.pool = Pool()
        self.attester = Attester(self.settings.seat, self.client) if self.settings.seat else None
        self.take_seat(self.head.epoch)

    def take_seat(self, epoch: Epoch) -> None:
        """Enter an epoch at startup or with a new key. An old block may be that of a backup (D3)."""
        self.is_paused = self.now_ms - self.head.time_ms > 10_000
        self.enter(epoch)

    def enter(self, epoch: Epoch) -> None:
        """Enter an epoch, and find the node's index in its committee."""
        self.epoch = EpochState(epoch, had_ended=epoch < max(len(self.changes), self.logged_epoch))
        self.logged_epoch = max(self.logged_epoch, epoch)
        key = self.settings.secret_key and get_public_key(self.settings.secret_key)
        self.index = next((i for i, each in enumerate(self.committee.validators) if each.public_key == key), None)
        self.block_sync.deadline_ms, self.block_sync.late, self.block_sync.proven = None, set(), {}

    def has_passed(self, deadline_ms: int) -> bool:
        """Return whether the time has come. If not, the node acts again when it does."""
        if deadline_ms > self.now_ms:
            self.deadlines.add(deadline_ms)
        return deadline_ms <= self.now_ms

    def find_member(self, peer: int) -> int | None:
        """Return a peer's index if both nodes are members (E6)."""
        ids = [each.id for each in self.committee.validators]
        return ids.index(peer) if self.index is not None and peer in ids else None

    def get_power(self, peers: Collection[int]) -> int:
        """Return the power of peers in the newest known committee."""
        return sum(each.power for each in self.committees[-1].validators if each.id in peers)

    def is_weak_quorum(self, peers: Collection[int]) -> bool:
        return self.get_power(peers) > self.committees[-1].fault_power

    def record_heights(self, signers: Iterable[int], height: Height) -> None:
        """Note that the connected ones among these members have reached a height (R2)."""
        for peer in {self.committee.validators[signer].id for signer in signers} & self.peers.keys():
            self.heights[peer] = max(height, self.heights.get(peer, 0))

    def get_digest(self, height: Height) -> Digest | None:
        """Return the digest of the node's own commitment, if it has executed that height."""
        return self.ledger.commitments[height].digest if height < len(self.ledger.commitments) else None

    @property
    def certified_height(self) -> Height:
        return self.certificate.height if self.certificate else 0

    @property
    def pruned(self) -> set[int]:
        """The peers that have pruned the next block."""
        return {peer for peer, oldest in self.block_sync.oldest.items() if oldest > self.head.height + 1}

    @property
    def is_following(self) -> bool:
        """Whether the node syncs continuously (E6)."""
        return self.index is None or len(self.changes) > self.epoch.number

    @property
    def is_lane_confirmed(self) -> bool:
        return self.index is not None and self.committee.is_quorum({self.index, *self.epoch.confirmations})

    def get_parent(self, header: BlockHeader) -> BlockHeader:
        """Return a header, or the base header that replaces it in the node's epoch (E5)."""
        return make_base_header(header, self.committee.size) if header.epoch < self.epoch.number else header

    @property
    def committee(self) -> Committee:
        return self.committees[self.epoch.number]

    @property
    def newest_header(self) -> BlockHeader:
        return self.waiting[-1].header if self.waiting else self.head

    @property
    def is_closed(self) -> bool:
        """Whether the node has executed the closing block of its epoch."""
        return self.head.is_closing and self.head.epoch == self.epoch.number

    @property
    def is_before_trust(self) -> bool:
        """Whether the node has yet to accept the end of its trusted epoch (E13)."""
        return self.settings.trust is not None and len(self.changes) <= self.settings.trust[0]

    @property
    def may_sign(self) -> bool:
        """D1, E2 and E6."""
        is_barred = self.is_observer or self.has_alarm or self.epoch.had_ended
        return self.index is not None and not is_barred

    def send(self, peer: int, *messages: Any) -> None:
        self.sent += [(peer, message) for message in messages]

    def broadcast(self, message: Any) -> None:
        self.sent += [(peer, message) for peer in self.peers]

    def ban(self, peer: int) -> None:
        self.banned.add(peer)
        self.disconnect(peer)

    def disconnect(self, peer: int) -> None:
        """Forget a peer, and abandon the requests to it."""
        self.peers.pop(peer, None)
        self.claims.pop(peer, None)
        self.heights.pop(peer, None)
        self.block_sync.oldest.pop(peer, None)
        self.block_sync.late.discard(peer)
        self.state_sync.awaited.discard(peer)
        self.state_sync.offers.pop(peer, None)
        if self.state_sync.download is not None:
            self.state_sync.download.timeouts.pop(peer, None)
        if self.epoch_sync.last == peer:
            self.epoch_sync.deadline_ms = None
        if self.block_sync.last == peer:
            self.block_sync.deadline_ms, self.block_sync.switch_ms = None, 0
