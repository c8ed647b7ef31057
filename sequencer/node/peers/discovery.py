"""Choose the peers from the address book that a node follows while its validators and seed peers fail it (F9).

Such a *discovered peer* may be hostile, or may itself follow this node. The node therefore uses several at once, keeps
the one that has supplied the highest block, and replaces the others for as long as it is cut off or its
transactions do not reach the validators.
"""

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from sequencer.protocol.primitives import Height

CHECK_SECONDS = 0.5
"""The interval at which a driver calls `DiscoveredPeers.update`."""
MAX_DISCOVERED_PEERS = 3
TRIAL_SECONDS = 8.0
"""The time that a peer has to connect, and that a node which is cut off waits for progress."""
REVIEW_SECONDS = 30.0
"""The interval at which a node that makes progress may replace its least useful peer."""
RELEASE_SECONDS = 30.0
"""A node drops its discovered peers once it has not needed them for this long."""


@dataclass(slots=True)
class _Peer:
    seen_at: float
    """The time at which it was chosen or last connected."""
    height: Height = 0


class DiscoveredPeers:
    """The current choice of peers. Times are in seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._peers: dict[str, _Peer] = {}
        self._needed_at = -math.inf
        self._reviewed_at = 0.0
        self._progress = 0
        self._progress_at = 0.0

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(self._peers)

    def on_block(self, name: str, height: Height) -> None:
        """Record that a peer has supplied the blocks up to `height`."""
        if name in self._peers:
            self._peers[name].height = height

    def update(
        self,
        now: float,
        *,
        is_needed: bool,
        is_cut_off: bool,
        progress: int,
        connected: Collection[str],
        list_candidates: Callable[[], Sequence[str]],
        is_gossip_blocked: bool = False,
    ) -> None:
        """Add, replace or drop peers.

        Args:
            now: The current time.
            is_needed: Whether the node needs discovered peers.
            is_cut_off: Whether it lacks recent blocks.
            progress: A number that changes when it obtains verified data.
            connected: The peers that are connected.
            list_candidates: Returns the peers that it could dial, in random order.
            is_gossip_blocked: Whether blocks omit its transactions. It then needs other peers even if it gets blocks.
        """
        if progress != self._progress or not is_cut_off:
            self._progress = progress
            self._progress_at = now
        for name, peer in self._peers.items():
            if name in connected:
                peer.seen_at = now
            else:
                peer.height = 0  # It may have been banned for those blocks.
        if not is_needed and not is_gossip_blocked:
            if now >= self._needed_at + RELEASE_SECONDS:
                self._peers.clear()
            return
        self._needed_at = now
        if not self._peers:
            self._reviewed_at = now
        useless = [name for name, peer in self._peers.items() if now >= peer.seen_at + TRIAL_SECONDS]
        useless += [name for name in self._review(now, is_cut_off, is_gossip_blocked) if name not in useless]
        vacancies = MAX_DISCOVERED_PEERS - len(self._peers) + len(useless)
        if vacancies:
            candidates = [name for name in list_candidates() if name not in self._peers]
            for name in candidates[:vacancies]:
                if len(self._peers) == MAX_DISCOVERED_PEERS:
                    del self._peers[useless.pop(0)]
                self._peers[name] = _Peer(now)

    def _review(self, now: float, is_cut_off: bool, is_gossip_blocked: bool) -> list[str]:
        """Return the peers to replace because they have not served this node, if a review is due."""
        is_stuck = is_gossip_blocked or now >= self._progress_at + TRIAL_SECONDS
        if now < self._reviewed_at + (TRIAL_SECONDS if is_stuck else REVIEW_SECONDS):
            return []
        self._reviewed_at = now
        # Among equals the newest goes first, so that a long download of a snapshot keeps its source.
        newest_first = reversed(self._peers)
        worst_first = sorted(newest_first, key=lambda name: self._peers[name].height)
        if is_stuck:
            return worst_first[:-1]
        return [name for name in worst_first[:1] if is_cut_off or not self._peers[name].height]
