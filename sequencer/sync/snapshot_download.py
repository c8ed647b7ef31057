"""Fetch the chunks of one claimed snapshot from all who claim it. # R2

Promises: one request per peer and 8 in all are open; a chunk that is kept hashes to the claim; one that
does not is a `PeerError` of its sender, who had made the same claim; a peer that does not answer three times in a
row, or has the snapshot no more, is left out.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass

from sequencer.errors import PeerError
from sequencer.types.effects import Send
from sequencer.types.peer_messages import GetSnapshotChunk, SnapshotChunk
from sequencer.types.primitives import ValidatorIndex
from sequencer.types.snapshot import SnapshotManifest, compute_chunk_digest

MAX_OPEN_REQUESTS = 8
"""Chunks asked for at once, one per peer."""
CHUNK_TIMEOUT_MS = 2_000
"""A chunk that takes longer is asked for elsewhere."""
MAX_CHUNK_TIMEOUTS = 3
"""Chunks in a row that a peer may be late with."""
DOWNLOAD_BASE_MS = 10_000
"""A round may take this long, and for each chunk that has come the time below more."""
DOWNLOAD_MS_PER_CHUNK = 500


@dataclass(slots=True)
class _Request:
    index: int
    until_ms: int


class SnapshotDownload:
    """One snapshot on its way."""

    def __init__(
        self, claim: SnapshotManifest, vouchers: Iterable[ValidatorIndex], now_ms: int, patience: int = 1
    ) -> None:
        """All waiting takes `patience` times as long as the constants say."""
        self.manifest = claim
        self.providers = tuple(vouchers)
        """Who made the claim, whether still asked or not."""
        self._started_ms = now_ms
        self._patience = patience
        self.age_ms = 0
        """How long it had run when it was polled last."""
        self._late = dict.fromkeys(self.providers, 0)
        self._idle: deque[ValidatorIndex] = deque(self.providers)
        self._open: dict[ValidatorIndex, _Request] = {}
        self._wanted: deque[int] = deque(range(len(claim.chunks)))
        self._chunks: dict[int, bytes] = {}

    @property
    def deadline_ms(self) -> int:
        """When the round is too slow. What is claimed gives no time, only what came: a claim costs nothing."""
        return self._started_ms + self._patience * (DOWNLOAD_BASE_MS + DOWNLOAD_MS_PER_CHUNK * len(self._chunks))

    @property
    def has_peers(self) -> bool:
        """Tell whether anybody is left to ask."""
        return bool(self._late)

    def describe(self) -> str:
        """Return in words how far it is."""
        held, count = len(self._chunks), len(self.manifest.chunks)
        return f"fetching the snapshot of height {self.manifest.height}: {held} of {count} chunks"

    def drop(self, peer: ValidatorIndex) -> None:
        """Ask the peer no more; what it was asked for is wanted again."""
        self._late.pop(peer, None)
        if peer in self._idle:
            self._idle.remove(peer)
        request = self._open.pop(peer, None)
        if request is not None:
            self._wanted.appendleft(request.index)

    def on_chunk(self, peer: ValidatorIndex, chunk: SnapshotChunk) -> int:
        """Keep a chunk that was asked for; returns how many were kept. Raises `PeerError` for a wrong one."""
        request = self._open.get(peer)
        if request is None or (chunk.height, chunk.index) != (self.manifest.height, request.index):
            return 0  # late: asked for elsewhere already
        if not chunk.data:
            self.drop(peer)  # a newer snapshot took its place there
            return 0
        if compute_chunk_digest(chunk.data) != self.manifest.chunks[chunk.index]:
            raise PeerError(f"chunk {chunk.index} of the snapshot of height {chunk.height} is not what was claimed")
        del self._open[peer]
        self._late[peer] = 0
        self._idle.append(peer)
        self._chunks[chunk.index] = chunk.data
        return 1

    def poll(self, now_ms: int) -> list[Send]:
        """Return the requests that are due; peers take turns."""
        self.age_ms = now_ms - self._started_ms
        for peer in [peer for peer, request in self._open.items() if now_ms >= request.until_ms]:
            self._give_up(peer)
        sends = []
        while self._wanted and self._idle and len(self._open) < MAX_OPEN_REQUESTS:
            peer, index = self._idle.popleft(), self._wanted.popleft()
            self._open[peer] = _Request(index, now_ms + CHUNK_TIMEOUT_MS * self._patience)
            sends.append(Send(peer, GetSnapshotChunk(self.manifest.height, index)))
        return sends

    def get_timer(self) -> int:
        """Return when `poll` may have something to do."""
        return min((request.until_ms for request in self._open.values()), default=self.deadline_ms)

    def assemble(self) -> bytes | None:
        """Return the whole once all chunks are there."""
        if len(self._chunks) < len(self.manifest.chunks):
            return None
        return b"".join(self._chunks[index] for index in range(len(self.manifest.chunks)))

    def _give_up(self, peer: ValidatorIndex) -> None:
        """The peer is late: another is asked, and it itself once more, unless that was the last time."""
        late = self._late[peer] + 1
        self.drop(peer)
        if late < MAX_CHUNK_TIMEOUTS:
            self._late[peer] = late
            self._idle.append(peer)
