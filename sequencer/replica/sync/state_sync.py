"""Catch up by downloading a state snapshot from untrusted peers (R2f).

The step loop polls `StateSync` when the next block has been pruned or the node is far behind. Each round has four
phases:

1. Request offers. An offer contains a manifest, which lists chunk digests and proves a certified commitment.
2. Download the snapshot that the most voting power offers, checking each chunk against the manifest.
3. Pass the snapshot to the replica, which checks it against the commitment.
4. Download the large states, of which the snapshot has only the roots. The replica then installs it.

Invalid data is always attributable. An invalid chunk implicates its sender, and an invalid snapshot implicates every
peer that offered its manifest. Faulty peers and failed rounds are retried with exponential backoff.

For example, a node at height 100 finds that its peers have pruned block 101. Of three validators with equal power, A
and B offer the same snapshot of height 9,000, and C offers one of height 9,500. The node downloads the former from A
and B in parallel, because more power offers it. If B sends a wrong chunk, B is banned and A supplies the rest. After
the installation, block sync continues with block 9,001.
"""

import enum
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from sequencer.protocol.chain.snapshot import SnapshotManifest
from sequencer.protocol.committee import Committee, CommitteeSource
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import PeerError, UnknownEpochError
from sequencer.protocol.host.effects import BanPeer, OutputQueue, Send, StoreStateNodes
from sequencer.protocol.host.peer_messages import GetSnapshot, SnapshotChunk, SnapshotOffer, StateNodes
from sequencer.protocol.primitives import Digest, Epoch, Height, Instant, ValidatorId, get_earliest
from sequencer.protocol.state.storage import StateRoot
from sequencer.replica.sync.snapshot_download import SnapshotDownload
from sequencer.replica.sync.tree_download import MissingNodes, TreeDownload

CONNECT_WAIT_MS = 1_000
"""The first round waits this long for all validators to connect, so that their offers can be compared."""
OFFER_TIMEOUT_MS = 2_000
MAX_BLOCK_SYNC_PAUSE_MS = 2_000
"""The longest that a download may pause block sync if all of its providers could be Byzantine."""
MIN_ROUND_PAUSE_MS = 1_000
"""The initial pause after a failed round. It doubles with each failure."""
MAX_ROUND_PAUSE_MS = 4_000
MAX_TIMEOUT_FACTOR = 8
"""Timeouts double after each round that was too slow, up to this factor."""
MIN_FAULTY_BACKOFF_MS = 60_000
"""The initial time for which a peer that served invalid data is excluded. It doubles with each offence."""
MAX_FAULTY_BACKOFF_MS = 3_600_000
SLOW_PENALTY_MS = 60_000
"""After a failed download, its providers' power is ignored for this long when offers are ranked."""


class SnapshotNeed(enum.Enum):
    """The reason to look for a snapshot."""

    NONE = "none"
    """Block sync is sufficient."""
    FAR_BEHIND = "far_behind"
    """Peers appear to be far ahead. A snapshot is worthwhile if it skips at least `retain_heights` blocks."""
    BLOCKS_PRUNED = "blocks_pruned"
    """Peers have pruned the next block, so any newer snapshot is worthwhile."""


class StateSyncPhase(enum.Enum):
    """How far the current attempt to obtain a snapshot has got."""

    IDLE = "idle"
    OFFERS = "offers"
    """Waiting for peers' offers."""
    CHUNKS = "chunks"
    """Downloading a snapshot."""
    INSTALLING = "installing"
    """Waiting for the replica to verify and install the snapshot."""


@dataclass(slots=True)
class _Peer:
    """Whether a connected peer has been asked for a snapshot in the current round, and what it has offered."""

    is_requested: bool = False
    has_responded: bool = False
    manifest: SnapshotManifest | None = None
    unverified: SnapshotManifest | None = None
    """An offer from an epoch whose committee is not known yet. The peer has not responded until it is verified."""


@dataclass(slots=True)
class _FaultRecord:
    reason: str
    offences: int
    until_ms: int


@dataclass(slots=True)
class StateSyncCounters:
    """Event counts for the replica's statistics."""

    rounds: int = 0
    chunks_received: int = 0
    chunks_invalid: int = 0
    snapshots_invalid: int = 0
    """Invalid manifests, and complete snapshots that did not match their commitment."""
    snapshots_installed: int = 0


@dataclass(frozen=True, slots=True)
class FetchedSnapshot:
    """A snapshot that matches its manifest and must also be checked against the certified commitment."""

    manifest: SnapshotManifest
    data: bytes
    providers: tuple[ValidatorId, ...]
    """The peers that offered the manifest."""
    omitted: Iterator[StateRoot] | None = None
    """Once it has been checked, the large states that remain to be downloaded."""


@dataclass(frozen=True, slots=True)
class StateSyncOutput:
    """The results of state sync that the replica has not consumed yet."""

    fetched: OutputQueue[FetchedSnapshot] = field(default_factory=OutputQueue)
    """At most one snapshot. The consumer must then call `on_installed`, or a method that ends the round."""
    writes: OutputQueue[StoreStateNodes] = field(default_factory=OutputQueue)
    bans: OutputQueue[BanPeer] = field(default_factory=OutputQueue)


class StateSync:
    """Selects and downloads one snapshot at a time."""

    def __init__(
        self,
        genesis_hash: Digest,
        committee: Committee,
        verifier: Verifier,
        retain_heights: int,
        own_index: int | None,
        committees: CommitteeSource | None = None,
    ) -> None:
        """Create an idle state sync without peers.

        `committee` is the newest known committee. Without `committees`, only snapshots of its epoch can be verified.
        """
        self._genesis_hash = genesis_hash
        self.committee = committee
        """The newest known committee, by whose powers offers are ranked."""
        self._committees = committees
        self.first_trusted_epoch: Epoch | None = 0
        """Offers of earlier epochs are ignored, and so are all if it is None (E13b)."""
        self._verifier = verifier
        self._retain_heights = retain_heights
        self._others_count = committee.size if own_index is None else committee.size - 1
        self._peers: dict[ValidatorId, _Peer] = {}
        self._faulty: dict[ValidatorId, _FaultRecord] = {}
        self._slow_until_ms: dict[ValidatorId, int] = {}
        self._phase = StateSyncPhase.IDLE
        self._deadline_ms = 0
        self._next_round_ms = 0
        self._pause_ms = MIN_ROUND_PAUSE_MS
        self._timeout_factor = 1
        self._connect_deadline_ms: int | None = None
        self._download: SnapshotDownload | TreeDownload | None = None
        self._fetched: FetchedSnapshot | None = None
        self._trees: list[MissingNodes] = []
        """The round's large states. Referring to them protects them from pruning."""
        self._writing: deque[TreeDownload] = deque()
        """The download of each incomplete write, oldest first, even if its round has ended."""
        self._earlier_ms = 0
        """The duration of the round's earlier downloads."""
        self._last_failure: str | None = None
        self.output = StateSyncOutput()
        self.has_requested = False
        """Whether offers have been requested since startup."""
        self.replay_height: Height = 0
        """The height that the node must execute before another snapshot is worth requesting (A49, A49d)."""
        self.counters = StateSyncCounters()

    def is_busy(self, need: SnapshotNeed) -> bool:
        """Return whether block sync should pause because a round is running or the first is about to start.

        While blocks may be available, a download pauses block sync only briefly unless its providers form a weak quorum
        and therefore include a correct validator.
        """
        download = self._download
        if download is not None and need is not SnapshotNeed.BLOCKS_PRUNED:
            paused_ms = self._earlier_ms + download.age_ms
            if paused_ms >= MAX_BLOCK_SYNC_PAUSE_MS:
                return self._phase is StateSyncPhase.INSTALLING or self._is_weak_quorum(download.providers)
        is_about_to_start = need is SnapshotNeed.FAR_BEHIND and not self.has_requested
        return self._phase is not StateSyncPhase.IDLE or is_about_to_start

    def describe(self) -> str | None:
        """Return the progress of the current round and the last failure, either of which may be missing."""
        progress = self._describe_round()
        if progress and self._last_failure:
            return f"{progress}, after this failure: {self._last_failure}"
        return progress or self._last_failure

    def _describe_round(self) -> str | None:
        if self._phase is StateSyncPhase.CHUNKS and self._download is not None:
            return self._download.describe()
        if self._phase is StateSyncPhase.OFFERS:
            return "requesting snapshot offers"
        if self._phase is StateSyncPhase.INSTALLING:
            return "installing a snapshot"
        return None

    def get_faulty_peers(self) -> dict[ValidatorId, str]:
        """Return the peers that have served invalid data since startup, with the latest reason for each."""
        return {peer: self._faulty[peer].reason for peer in sorted(self._faulty)}

    def on_connected(self, peer: ValidatorId) -> None:
        """Add a peer to those that will be asked for snapshots."""
        self._peers[peer] = _Peer()

    def on_disconnected(self, peer: ValidatorId) -> None:
        """Discard a peer's offer and stop downloading from it."""
        self._peers.pop(peer, None)
        if self._download is not None:
            self._download.drop(peer)

    def on_offer(self, peer: ValidatorId, offer: SnapshotOffer, now: Instant) -> None:
        """Record a peer's offer if it was requested.

        Raises:
            PeerError: The manifest does not prove a certified commitment.
        """
        state = self._peers.get(peer)
        if state is None or not state.is_requested or state.has_responded:
            return
        if offer.manifest is None:
            state.has_responded = True
        else:
            self._verify_offer(peer, offer.manifest, now)

    def on_committee(self, committee: Committee, now: Instant) -> None:
        """Learn a newer committee, and verify the offers that were waiting for it."""
        self.committee = committee
        for peer, state in sorted(self._peers.items()):
            if state.unverified is not None:
                try:
                    self._verify_offer(peer, state.unverified, now)
                except PeerError as error:
                    self.output.bans.append(BanPeer(peer, str(error)))

    def _verify_offer(self, peer: ValidatorId, manifest: SnapshotManifest, now: Instant) -> None:
        state = self._peers[peer]
        epoch = manifest.header.epoch
        if self.first_trusted_epoch is None or epoch < self.first_trusted_epoch:
            state.has_responded = True
            state.unverified = None
            return
        try:
            committee = self.committee if self._committees is None else self._committees.get_committee(epoch)
        except UnknownEpochError:
            state.unverified = manifest
            return
        state.has_responded = True
        state.unverified = None
        try:
            manifest.verify(self._genesis_hash, committee, self._verifier)
        except PeerError as error:
            self.counters.snapshots_invalid += 1
            self._record_fault(peer, str(error), now)
            raise
        state.manifest = manifest

    def on_bytes(self, peer: ValidatorId, size: int, now: Instant) -> None:
        """Tell the current download that `size` more bytes of a response have arrived."""
        if self._download is not None:
            self._download.on_bytes(peer, size, now.mono_ms)

    def on_chunk(self, peer: ValidatorId, chunk: SnapshotChunk | StateNodes, now: Instant) -> None:
        """Pass a chunk to the current download.

        Raises:
            PeerError: The chunk does not match the manifest, or a node does not match its digest.
        """
        if self._download is None:
            return
        try:
            if isinstance(chunk, SnapshotChunk) and isinstance(self._download, SnapshotDownload):
                self.counters.chunks_received += self._download.on_chunk(peer, chunk)
            elif isinstance(chunk, StateNodes) and isinstance(self._download, TreeDownload):
                self._on_nodes(self._download, peer, chunk)
        except PeerError as error:
            self.counters.chunks_invalid += 1
            self._download.drop(peer)
            self._record_fault(peer, str(error), now)
            raise

    def _on_nodes(self, download: TreeDownload, peer: ValidatorId, response: StateNodes) -> None:
        write = download.on_nodes(peer, response)
        if write is not None:
            self.counters.chunks_received += 1
            self._writing.append(download)
            self.output.writes.append(write)

    def on_nodes_stored(self) -> None:
        """Record that the oldest incomplete write of tree nodes is complete."""
        if self._writing:
            self._writing.popleft().on_stored()

    def fetch_tree(self, fetched: FetchedSnapshot, missing: MissingNodes, now: Instant) -> list[Send]:
        """Start downloading a large state that the snapshot `fetched` omits, and return the first requests.

        The snapshot appears in `output.fetched` again once that state is stored.
        """
        providers = [peer for peer in fetched.providers if peer in self._peers and not self._is_excluded(peer, now)]
        if self._download is not None:
            self._earlier_ms += self._download.age_ms
        self._download = TreeDownload(fetched.manifest, providers, now.mono_ms, self._timeout_factor, missing)
        self._phase = StateSyncPhase.CHUNKS
        self._fetched = fetched
        self._trees.append(missing)
        return self._download.poll(now.mono_ms)

    def on_installed(self, now: Instant) -> None:
        """End the round after a successful installation and reset the backoff."""
        self.counters.snapshots_installed += 1
        if self._download is not None:
            self._ban_conflicting_offers(self._download.manifest, now)
        self._pause_ms = MIN_ROUND_PAUSE_MS
        self._timeout_factor = 1
        self._last_failure = None
        self._end_round(now.mono_ms)

    def on_unneeded(self, now: Instant) -> None:
        """End the round because the replica no longer needs the snapshot."""
        self._end_round(now.mono_ms + self._pause_ms)

    def on_replay_needed(self, height: Height, now: Instant) -> None:
        """End the round because this node must not skip the blocks up to `height`, which peers have."""
        self.replay_height = height
        self._fail(None, now)

    def on_incomplete(self, problem: str, now: Instant) -> None:
        """Fail the round because this executor could not get its rollup's state (A49)."""
        self._fail(problem, now)

    def on_invalid(self, fetched: FetchedSnapshot, problem: str, now: Instant) -> None:
        """Fail the round and ban the providers of a snapshot that failed verification."""
        self.counters.snapshots_invalid += 1
        for peer in fetched.providers:
            self._record_fault(peer, problem, now)
            self.output.bans.append(BanPeer(peer, problem))
            self._peers.pop(peer, None)
        self._fail(f"rejected the snapshot of height {fetched.manifest.height}: {problem}", now)

    def _ban_conflicting_offers(self, installed: SnapshotManifest, now: Instant) -> None:
        """Ban the peers that offered different chunks for the same block, since the encoding is canonical."""
        for peer in sorted(self._peers):
            manifest = self._peers[peer].manifest
            if manifest is not None and manifest.header == installed.header and manifest.chunks != installed.chunks:
                self.counters.snapshots_invalid += 1
                reason = f"offered a snapshot of height {installed.height} that differs from the certified one"
                self._record_fault(peer, reason, now)
                self.output.bans.append(BanPeer(peer, reason))

    def poll(self, delivered: Height, need: SnapshotNeed, now: Instant) -> list[Send]:
        """Start or continue the search for a snapshot, and return the requests to send.

        `delivered` is the node's current height.
        """
        if self._phase is StateSyncPhase.IDLE and need is not SnapshotNeed.NONE and now.mono_ms >= self._next_round_ms:
            if self._has_enough_peers(now):
                return self._request_offers(delivered, now)
            return []
        if self._phase is StateSyncPhase.OFFERS:
            self._choose_offer(delivered, need, now)
        if self._phase is StateSyncPhase.CHUNKS and self._download is not None:
            return self._fetch(self._download, now)
        return []

    def get_timer(self, need: SnapshotNeed) -> int | None:
        """Return the monotonic time in milliseconds at which `poll` is next due, if any."""
        if self._phase is StateSyncPhase.IDLE and need is SnapshotNeed.NONE:
            return None
        if self._phase is StateSyncPhase.IDLE:
            excluded_until = [self._faulty[peer].until_ms if peer in self._faulty else 0 for peer in self._peers]
            connect_ms = self._connect_deadline_ms or 0
            if not excluded_until:
                return None
            return max(self._next_round_ms, connect_ms, min(excluded_until))
        if self._phase is StateSyncPhase.OFFERS:
            return self._deadline_ms
        download = self._download
        if self._phase is StateSyncPhase.CHUNKS and download is not None:
            timer_ms = download.get_timer()
            if self._has_deadline(download):
                timer_ms = get_earliest(timer_ms, download.deadline_ms)
            pause_ms = MAX_BLOCK_SYNC_PAUSE_MS - self._earlier_ms  # Block sync may resume then.
            if download.age_ms < pause_ms:
                return get_earliest(timer_ms, download.started_ms + pause_ms)
            return timer_ms
        return None

    def _has_enough_peers(self, now: Instant) -> bool:
        """Return whether a round may start. Only the first round waits for more validators to connect."""
        if not self._peers:
            return False
        if self._connect_deadline_ms is None:
            self._connect_deadline_ms = now.mono_ms + CONNECT_WAIT_MS
        if now.mono_ms < self._connect_deadline_ms and len(self._peers) < self._others_count:
            return False
        self._connect_deadline_ms = 0
        return True

    def _request_offers(self, delivered: Height, now: Instant) -> list[Send]:
        """Start a round by requesting an offer from every peer that is not excluded."""
        candidates = [peer for peer in sorted(self._peers) if not self._is_excluded(peer, now)]
        if not candidates:
            return []
        self.counters.rounds += 1
        self.has_requested = True
        self._phase = StateSyncPhase.OFFERS
        self._deadline_ms = now.mono_ms + OFFER_TIMEOUT_MS * self._timeout_factor
        for peer in candidates:
            self._peers[peer] = _Peer(is_requested=True)
        return [Send(peer, GetSnapshot(delivered)) for peer in candidates]

    def _choose_offer(self, delivered: Height, need: SnapshotNeed, now: Instant) -> None:
        """Start downloading the best offer once all peers have responded or the timeout has passed."""
        requested = [state for state in self._peers.values() if state.is_requested]
        is_late = any(not state.has_responded for state in requested)
        if is_late and now.mono_ms < self._deadline_ms:
            return
        responded = [peer for peer, state in self._peers.items() if state.has_responded]
        if is_late and not self._is_weak_quorum(responded):
            self._increase_timeouts()
        min_skipped = 1 if need is SnapshotNeed.BLOCKS_PRUNED else self._retain_heights
        manifest, providers = self._find_best(delivered + min_skipped, now)
        if manifest is None:
            self._fail(None, now)
            return
        self._download = SnapshotDownload(manifest, providers, now.mono_ms, self._timeout_factor)
        self._phase = StateSyncPhase.CHUNKS

    def _find_best(self, lowest: Height, now: Instant) -> tuple[SnapshotManifest | None, list[ValidatorId]]:
        """Return the best manifest at or above height `lowest` and its providers, ranking by power and then height."""
        groups: dict[tuple[Digest, ...], list[ValidatorId]] = {}
        manifests: dict[tuple[Digest, ...], SnapshotManifest] = {}
        for peer in sorted(self._peers):
            manifest = self._peers[peer].manifest
            if manifest is not None and manifest.height >= lowest and not self._is_excluded(peer, now):
                key = (manifest.header.digest, *manifest.chunks)
                groups.setdefault(key, []).append(peer)
                manifests.setdefault(key, manifest)
        if not groups:
            return None, []
        responsive = {key: [peer for peer in groups[key] if not self._is_slow(peer, now)] for key in groups}
        best = max(groups, key=lambda key: (self._get_power(responsive[key]), manifests[key].height, key))
        return manifests[best], groups[best]

    def _fetch(self, download: SnapshotDownload | TreeDownload, now: Instant) -> list[Send]:
        if now.mono_ms >= download.deadline_ms and self._has_deadline(download):
            self._record_slow(download.providers, now)
            self._increase_timeouts()
            self._fail(f"abandoned the snapshot of height {download.manifest.height}: too slow", now)
            return []
        sends = download.poll(now.mono_ms)
        if download.is_complete:
            if isinstance(download, SnapshotDownload):
                self._fetched = FetchedSnapshot(download.manifest, download.assemble(), download.providers)
            assert self._fetched is not None
            self.output.fetched.append(self._fetched)
            self._phase = StateSyncPhase.INSTALLING
        elif not download.remaining_providers:
            self._record_slow(download.providers, now)  # Otherwise an offer that is never served could win every round.
            self._increase_timeouts()
            self._fail(f"abandoned the snapshot of height {download.manifest.height}: no provider remains", now)
        return sends

    def _has_deadline(self, download: SnapshotDownload | TreeDownload) -> bool:
        """Return whether a download is abandoned if it is slow.

        While a correct validator serves a snapshot, another round would only fetch the same chunks again.
        """
        return not self._is_weak_quorum(download.remaining_providers)

    def _fail(self, reason: str | None, now: Instant) -> None:
        """End an unsuccessful round and double the pause before the next one."""
        self._last_failure = reason or self._last_failure
        self._end_round(now.mono_ms + self._pause_ms)
        self._pause_ms = min(2 * self._pause_ms, MAX_ROUND_PAUSE_MS)

    def _increase_timeouts(self) -> None:
        self._timeout_factor = min(2 * self._timeout_factor, MAX_TIMEOUT_FACTOR)

    def _end_round(self, next_round_ms: int) -> None:
        self._phase = StateSyncPhase.IDLE
        self._download = None
        self._fetched = None
        self._trees = []
        self._earlier_ms = 0
        self.output.fetched.clear()
        self._next_round_ms = next_round_ms
        for state in self._peers.values():
            state.is_requested = False
            state.has_responded = False
            state.manifest = None
            state.unverified = None

    def _get_power(self, peers: Iterable[ValidatorId]) -> int:
        return self.committee.get_power(self.committee.select_members(peers))

    def _is_weak_quorum(self, peers: Iterable[ValidatorId]) -> bool:
        return self.committee.is_weak_quorum(self.committee.select_members(peers))

    def _is_excluded(self, peer: ValidatorId, now: Instant) -> bool:
        record = self._faulty.get(peer)
        return record is not None and now.mono_ms < record.until_ms

    def _is_slow(self, peer: ValidatorId, now: Instant) -> bool:
        return now.mono_ms < self._slow_until_ms.get(peer, 0)

    def _record_slow(self, peers: Iterable[ValidatorId], now: Instant) -> None:
        self._slow_until_ms.update(dict.fromkeys(peers, now.mono_ms + SLOW_PENALTY_MS))

    def _record_fault(self, peer: ValidatorId, reason: str, now: Instant) -> None:
        offences = 1
        if peer in self._faulty:
            offences += self._faulty[peer].offences
        backoff_ms = min(MIN_FAULTY_BACKOFF_MS << (offences - 1), MAX_FAULTY_BACKOFF_MS)
        self._faulty[peer] = _FaultRecord(reason, offences, now.mono_ms + backoff_ms)
