"""The state of a node. Peers are named by id, which for a member's peers must equal their index."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.peer_messages import DecryptionShares, GetStateNodes, SnapshotManifest
from sequencer_spec.replication.ledger import Ledger
from sequencer_spec.snapshots import MAX_INLINE_STATE_BYTES
from sequencer_spec.types.block import BlockHeader, FinalizedBlock
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.inbox import InboxBody, RangeVote
from sequencer_spec.types.primitives import Digest, Epoch, Height


@dataclass(frozen=True)
class Settings:
    """What the operator has provided."""

    index: int | None = None
    secret_key: bytes = b""
    l1_key: bytes = b""
    decryption_key: bytes = b""
    is_observer: bool = False
    trust: tuple[Epoch, Digest] | None = None
    last_epoch: Epoch | None = None
    max_inline_bytes: int = MAX_INLINE_STATE_BYTES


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
    pruned: set[int] = field(default_factory=set)
    """The peers that have pruned the next block."""


@dataclass
class StateSync:
    """A round of state sync (R2)."""

    next_ms: int | None = None
    """The earliest start of the next round, or None before the first."""
    awaited: set[int] = field(default_factory=set)
    unverified: dict[int, SnapshotManifest] = field(default_factory=dict)
    offers: dict[int, SnapshotManifest] = field(default_factory=dict)
    deadline_ms: int | None = None
    """When the wait for offers ends. It is None between rounds."""
    chosen: SnapshotManifest | None = None
    chunks: list[bytes] = field(default_factory=list)
    request: GetStateNodes | None = None
    preimages: dict[Digest, bytes] = field(default_factory=dict)
    """The verified nodes of large states."""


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
    released: list[DecryptionShares] = field(default_factory=list)
    range_votes: dict[int, dict[int, RangeVote]] = field(default_factory=dict)
    """By validator and end index."""


class Node:
    """A node that starts from the genesis."""

    def __init__(self, genesis: Genesis, settings: Settings, start_ms: int) -> None:
        self.genesis, self.settings, self.now_ms = genesis, settings, start_ms
        self.peers: dict[int, Epoch | None] = {}
        """The connected peers, with the epoch of their latest HELLO."""
        self.sent: list[tuple[int, Any]] = []
        self.banned: set[int] = set()
        self.evidence: list[Digest] = []
        self.has_alarm = False

        self.ledger = Ledger(genesis)
        self.head, self.commitment = genesis.header, self.ledger.commitments[0]
        self.stored: list[FinalizedBlock] = []
        self.waiting: list[FinalizedBlock] = []
        """The finalized blocks above the head."""
        self.decryption: Decryption | None = None
        """Set while the first waiting block lacks shares."""
        self.waiting_since_ms = 0
        self.certificate: CommitmentCertificate | None = None

        self.epoch = EpochState()
        self.changes: list[EpochChange] = []
        self.committees: list[Committee] = [genesis.committee]
        self.claims: dict[int, Epoch] = {}
        """The newest epoch that each peer has named."""
        self.block_sync, self.state_sync, self.epoch_sync = BlockSync(), StateSync(), Rotation()
        self.ranges: list[InboxBody] = []
        """Those that the node has read from the L1 and not executed."""
        self.is_bridge_stopped = False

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
        is_barred = self.settings.is_observer or self.has_alarm or self.epoch.had_ended
        return self.settings.index is not None and not is_barred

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
        self.state_sync.awaited.discard(peer)
        if self.epoch_sync.last == peer:
            self.epoch_sync.deadline_ms = None
        if self.block_sync.last == peer:
            self.block_sync.deadline_ms, self.block_sync.switch_ms = None, 0
