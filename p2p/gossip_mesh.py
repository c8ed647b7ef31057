"""Decide which subscribers of a gossip topic get its messages at once, and which are offered them (gossipsub 1.1).

specs/core/p2p.md says under "Gossip mesh" where this departs from gossipsub, and why.
"""

import math
import random
from collections import deque
from collections.abc import Callable, Hashable, Iterable
from typing import Final

from cachetools import LRUCache

DEGREE: Final = 8
LOW_DEGREE: Final = 6
HIGH_DEGREE: Final = 12
KNOWN_DEGREE: Final = 2
"""The places that are kept for known peers, so that untrusted ones cannot take the whole mesh."""
BACKOFF_SECONDS: Final = 60
BACKOFF_SLACK_SECONDS: Final = 2
"""The further wait before a GRAFT. The peer's backoff may have begun later, and it would penalize an early one."""
MAX_BACKOFFS: Final = 1_024
MAX_OFFERED_IDS: Final = 512
"""The message ids in one IHAVE, whether sent or received. A node accepts no more from a forwarder in a heartbeat."""


class Mesh[Peer: Hashable]:
    """One topic's mesh. The caller passes the time in seconds, and sends the GRAFT, PRUNE and IHAVE that result."""

    def __init__(self, is_known: Callable[[Peer], bool]) -> None:
        """Create an empty mesh. `is_known` selects the peers that gossipsub's rules for outbound peers apply to."""
        self.members: set[Peer] = set()
        self.subscribers: list[Peer] = []
        """The subscribers to which this node can write."""
        self._is_known = is_known
        self._offers: dict[Peer, deque[bytes]] = {}
        self._backoffs: LRUCache[Peer, float] = LRUCache(MAX_BACKOFFS)
        """The time at which each peer's backoff ends. It outlasts a connection, as it does at other implementations."""

    @property
    def offer_count(self) -> int:
        """The number of message ids that wait for `take_offers`."""
        return sum(map(len, self._offers.values()))

    def add_subscriber(self, peer: Peer, now: float) -> bool:
        """Add a new subscriber, and return whether to send it a GRAFT. A small mesh need not wait for a heartbeat."""
        self.subscribers.append(peer)
        if len(self.members) >= LOW_DEGREE or not self._is_graftable(peer, now):
            return False
        self.members.add(peer)
        return True

    def remove(self, peer: Peer) -> None:
        """Forget a peer that has unsubscribed or disconnected, except for its backoff."""
        self.members.discard(peer)
        self.subscribers = [other for other in self.subscribers if other != peer]
        self._offers.pop(peer, None)

    def accept_graft(self, peer: Peer, now: float) -> bool:
        """Add a peer to the mesh at its request, or begin another backoff and return False to ask for a PRUNE."""
        is_full = len(self.members) >= HIGH_DEGREE and peer not in self.members and not self._is_known(peer)
        if is_full or now < self._backoffs.get(peer, -math.inf):
            self.prune(peer, now)
            return False
        self.members.add(peer)
        return True

    def prune(self, peer: Peer, now: float, backoff_seconds: int = BACKOFF_SECONDS) -> None:
        """Take a peer out of the mesh for a PRUNE in either direction. This never shortens a backoff."""
        self.members.discard(peer)
        self._backoffs[peer] = max(now + backoff_seconds, self._backoffs.get(peer, -math.inf))

    def balance(self, now: float) -> tuple[list[Peer], list[Peer]]:
        """Bring the mesh within its degrees, and return the peers to send a GRAFT and those to send a PRUNE."""
        peers = list(self.subscribers)
        random.shuffle(peers)
        members = [peer for peer in peers if peer in self.members]
        reserved = [peer for peer in members if self._is_known(peer)][:KNOWN_DEGREE]
        pruned = []
        if len(members) > HIGH_DEGREE:
            pruned = [peer for peer in members if peer not in reserved][DEGREE - len(reserved) :]
        for peer in pruned:
            self.prune(peer, now)
        candidates = [peer for peer in peers if self._is_graftable(peer, now)]
        grafted = [peer for peer in candidates if self._is_known(peer)][: KNOWN_DEGREE - len(reserved)]
        if len(members) < LOW_DEGREE:
            grafted += [peer for peer in candidates if peer not in grafted][: DEGREE - len(members) - len(grafted)]
        self.members.update(grafted)
        return grafted, pruned

    def _is_graftable(self, peer: Peer, now: float) -> bool:
        return peer not in self.members and now >= self._backoffs.get(peer, -math.inf) + BACKOFF_SLACK_SECONDS

    def offer(self, peer: Peer, message_ids: Iterable[bytes]) -> None:
        """Add message ids to a subscriber's next IHAVE, which keeps the newest ones."""
        if peer not in self._offers:
            self._offers[peer] = deque(maxlen=MAX_OFFERED_IDS)
        self._offers[peer].extend(message_ids)

    def take_offers(self) -> dict[Peer, deque[bytes]]:
        """Return the message ids that each subscriber has been offered since the previous call."""
        offers = {peer: message_ids for peer, message_ids in self._offers.items() if message_ids}
        self._offers = {}
        return offers
