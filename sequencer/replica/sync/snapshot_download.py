"""Download the chunks of one snapshot in parallel (R2f).

`StateSync` supplies a manifest, which lists the chunk digests, and the providers, which are the peers that offered that
manifest. A provider whose chunk does not match has contradicted its own offer and is therefore faulty.

Concurrent responses share the node's link, so the timers of requests count *link time*, which passes n times more
slowly while n responses are expected. For example, three chunks that arrive together after 9 s have taken 3 s each.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass

from sequencer.protocol.chain.snapshot import SNAPSHOT_CHUNK_BYTES, SnapshotManifest, compute_chunk_digest
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import GetSnapshotChunk, GetStateNodes, SnapshotChunk
from sequencer.protocol.host.response_timer import postpone
from sequencer.protocol.primitives import ValidatorId

MAX_OPEN_REQUESTS = 8
"""The limit on concurrent chunk requests. Each provider gets at most one."""
CHUNK_TIMEOUT_MS = 2_000
MAX_CHUNK_MS = 6_000
"""The longest wait for a chunk whose bytes keep arriving. It leaves time to ask another provider."""
MAX_CHUNK_TIMEOUTS = 3
"""A provider is dropped after this many consecutive timeouts."""
DOWNLOAD_BASE_MS = 10_000
"""The initial time allowance of a download. Each received chunk adds `DOWNLOAD_MS_PER_CHUNK`."""
DOWNLOAD_MS_PER_CHUNK = 500


@dataclass(slots=True)
class _OpenRequest[R: GetSnapshotChunk | GetStateNodes]:
    request: R
    sent_ms: int
    until_ms: int
    """The link time at which the request expires, unless more bytes arrive."""
    limit_ms: int
    """The link time at which it expires in any case."""
    is_arriving: bool = False
    is_overtaken: bool = False
    """Whether a request that is no older has brought a whole chunk."""

    @property
    def may_use_link(self) -> bool:
        """Whether the response may be in transit. On a slow link, it takes seconds to see its first bytes."""
        return self.is_arriving or not self.is_overtaken


class Download[R: GetSnapshotChunk | GetStateNodes](ABC):
    """Assigns requests to providers, and drops the providers that do not respond."""

    def __init__(
        self, manifest: SnapshotManifest, providers: Iterable[ValidatorId], now_ms: int, timeout_factor: int = 1
    ) -> None:
        """Start a download from `providers`, the peers that have offered `manifest`.

        `timeout_factor` multiplies the chunk timeout and the overall time allowance.
        """
        self.manifest = manifest
        self.providers = tuple(providers)
        """All peers that offered the manifest, including those dropped since."""
        self.started_ms = now_ms
        self._timeout_factor = timeout_factor
        self.age_ms = 0
        """The elapsed time at the last `poll`."""
        self._timeouts = dict.fromkeys(self.providers, 0)
        """The number of consecutive timeouts of each remaining provider."""
        self._idle: deque[ValidatorId] = deque(self.providers)
        self._open: dict[ValidatorId, _OpenRequest[R]] = {}
        self._link_ms = 0
        self._counted_ms = now_ms
        """The monotonic time at which the link time was `_link_ms`."""
        self._expected_responses = 1

    @property
    def deadline_ms(self) -> int:
        """The time at which to give up. Only received chunks extend it, since a manifest can claim any size."""
        allowance_ms = DOWNLOAD_BASE_MS + DOWNLOAD_MS_PER_CHUNK * self._received_chunks
        return self.started_ms + self._timeout_factor * allowance_ms

    @property
    def remaining_providers(self) -> tuple[ValidatorId, ...]:
        """The providers that have not been dropped."""
        return tuple(self._timeouts)

    def drop(self, peer: ValidatorId) -> None:
        """Stop using a provider and requeue its outstanding chunk."""
        self._timeouts.pop(peer, None)
        if peer in self._idle:
            self._idle.remove(peer)
        request = self._open.pop(peer, None)
        if request is not None:
            self._requeue(request.request)

    def on_bytes(self, peer: ValidatorId, size: int, now_ms: int) -> None:
        """Postpone the timeout of the request to a provider from which `size` more bytes have arrived."""
        request = self._open.get(peer)
        if request is None:
            return
        self._advance_link_time(now_ms)
        request.is_arriving = True
        request.until_ms = postpone(
            request.until_ms,
            size,
            now_ms=self._link_ms,
            timeout_ms=CHUNK_TIMEOUT_MS * self._timeout_factor,
            limit_ms=request.limit_ms,
        )

    def poll(self, now_ms: int) -> list[Send]:
        """Expire overdue requests and assign missing chunks to idle providers."""
        self.age_ms = now_ms - self.started_ms
        self._advance_link_time(now_ms)
        for peer in [peer for peer, request in self._open.items() if self._link_ms >= request.until_ms]:
            self._on_timeout(peer)
        sends = []
        while self._idle and len(self._open) < MAX_OPEN_REQUESTS:
            request = self._take_request()
            if request is None:
                break
            peer = self._idle.popleft()
            self._open[peer] = _OpenRequest(
                request,
                sent_ms=now_ms,
                until_ms=self._link_ms + CHUNK_TIMEOUT_MS * self._timeout_factor,
                limit_ms=self._link_ms + MAX_CHUNK_MS * self._timeout_factor,
            )
            sends.append(Send(peer, request))
        self._expected_responses = max(1, sum(request.may_use_link for request in self._open.values()))
        return sends

    def get_timer(self) -> int | None:
        """Return the monotonic time in milliseconds at which `poll` is next due, if any."""
        if not self._open:
            return None
        remaining_ms = min(request.until_ms for request in self._open.values()) - self._link_ms
        return self._counted_ms + remaining_ms * self._expected_responses

    def _advance_link_time(self, now_ms: int) -> None:
        elapsed_ms = (now_ms - self._counted_ms) // self._expected_responses
        self._link_ms += elapsed_ms
        self._counted_ms += elapsed_ms * self._expected_responses

    def _on_timeout(self, peer: ValidatorId) -> None:
        """Requeue the peer's chunk, and keep the peer unless it has reached the timeout limit."""
        timeouts = self._timeouts[peer] + 1
        self.drop(peer)
        if timeouts < MAX_CHUNK_TIMEOUTS:
            self._timeouts[peer] = timeouts
            self._idle.append(peer)

    def _on_served(self, peer: ValidatorId, size: int) -> None:
        """Close the request to a provider that has supplied `size` verified bytes."""
        served = self._open.pop(peer)
        self._timeouts[peer] = 0
        is_whole_chunk = size >= SNAPSHOT_CHUNK_BYTES
        for request in self._open.values():
            if is_whole_chunk and request.sent_ms <= served.sent_ms:
                request.is_overtaken = True
        # A fast provider is asked again first. Otherwise, slow ones would soon have all open requests.
        if is_whole_chunk and self._counted_ms < served.sent_ms + CHUNK_TIMEOUT_MS:
            self._idle.appendleft(peer)
        else:
            self._idle.append(peer)

    @property
    @abstractmethod
    def is_complete(self) -> bool:
        """Whether all the data of the download has arrived."""

    @abstractmethod
    def describe(self) -> str:
        """Return a progress message."""

    @property
    @abstractmethod
    def _received_chunks(self) -> int:
        """The progress in units of `SNAPSHOT_CHUNK_BYTES`."""

    @abstractmethod
    def _take_request(self) -> R | None:
        """Return a request for missing data that no open request covers, if there is any."""

    @abstractmethod
    def _requeue(self, request: R) -> None:
        """Mark the data of a failed request as missing again, so that it is requested once more."""


class SnapshotDownload(Download[GetSnapshotChunk]):
    """Collects the chunks that a manifest lists."""

    def __init__(
        self, manifest: SnapshotManifest, providers: Iterable[ValidatorId], now_ms: int, timeout_factor: int = 1
    ) -> None:
        super().__init__(manifest, providers, now_ms, timeout_factor)
        self._missing: deque[int] = deque(range(len(manifest.chunks)))
        self._chunks: dict[int, bytes] = {}

    @property
    def is_complete(self) -> bool:
        return len(self._chunks) == len(self.manifest.chunks)

    @property
    def _received_chunks(self) -> int:
        return len(self._chunks)

    def describe(self) -> str:
        """Return a progress message."""
        received = len(self._chunks)
        count = len(self.manifest.chunks)
        return f"fetching the snapshot of height {self.manifest.height}: {received} of {count} chunks"

    def on_chunk(self, peer: ValidatorId, chunk: SnapshotChunk) -> int:
        """Store a requested chunk and return 1, or ignore an unrequested or empty one and return 0.

        Raises:
            PeerError: The chunk does not match its digest in the manifest.
        """
        if peer not in self._open or self._open[peer].request != GetSnapshotChunk(chunk.height, chunk.index):
            return 0
        if not chunk.data:
            self.drop(peer)  # The peer no longer has this snapshot.
            return 0
        if compute_chunk_digest(chunk.data) != self.manifest.chunks[chunk.index]:
            raise PeerError(f"chunk {chunk.index} of snapshot {chunk.height} does not match the manifest")
        self._on_served(peer, len(chunk.data))
        self._chunks[chunk.index] = chunk.data
        return 1

    def assemble(self) -> bytes:
        """Return the snapshot once it is complete."""
        return b"".join(self._chunks[index] for index in range(len(self.manifest.chunks)))

    def _take_request(self) -> GetSnapshotChunk | None:
        if not self._missing:
            return None
        return GetSnapshotChunk(self.manifest.height, self._missing.popleft())

    def _requeue(self, request: GetSnapshotChunk) -> None:
        self._missing.appendleft(request.index)
