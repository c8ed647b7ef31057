"""Decide which authenticated peers may stay connected.

`Libp2pNetwork` consults this module after each handshake. Validators and allowed peers (listed by the operator) always
have a slot. All other peers are untrusted and share a limited number of slots on the public host. An invalid message
earns a strike, and three strikes earn a temporary ban. Times are in seconds on a monotonic clock.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from p2p.network import NetworkConfig
from p2p.protocols import BAN_SECONDS, MAX_BANS, MAX_STRIKES, ChannelName


class AdmissionControl:
    """Validator names, strikes and bans, by peer id."""

    def __init__(self, config: NetworkConfig) -> None:
        self._names: dict[ChannelName, dict[str, str]] = {
            "votes": {peer.votes.peer_id: peer.name for peer in config.peers},
            "data": {peer.data.peer_id: peer.name for peer in config.peers},
            "open": {peer.open.peer_id: peer.name for peer in config.peers},
        }
        self._allowed = config.allowed_peer_ids
        self._max_untrusted_peers = config.max_untrusted_peers
        self._banned_until: dict[str, float] = {}
        self._strikes: Counter[str] = Counter()

    def get_name(self, channel: ChannelName, peer_id: str) -> str | None:
        """Return the name of the validator that uses `peer_id` on this channel, if any."""
        return self._names[channel].get(peer_id)

    def get_peer_ids(self, name: str) -> tuple[str, ...]:
        """Return a validator's three peer ids. Any other name is treated as a peer id."""
        peer_ids = tuple(peer_id for names in self._names.values() for peer_id, known in names.items() if known == name)
        return peer_ids or (name,)

    def is_banned(self, peer_id: str, now: float) -> bool:
        return self._banned_until.get(peer_id, now) > now

    def has_capacity_for(self, peer_id: str, connected: Iterable[str]) -> bool:
        """Return whether the public host can accept `peer_id`, given the non-validators that are already connected."""
        if peer_id in self._allowed:
            return True
        return sum(other not in self._allowed for other in connected) < self._max_untrusted_peers

    def ban(self, peer_id: str, until: float) -> None:
        """Ban a peer until the given time. If the table is full, evict the ban that expires first."""
        self._banned_until[peer_id] = until
        if len(self._banned_until) > MAX_BANS:
            del self._banned_until[min(self._banned_until, key=lambda known: self._banned_until[known])]

    def report_misbehaviour(self, peer_id: str, now: float) -> bool:
        """Record a strike, and return whether it caused a ban."""
        self._strikes[peer_id] += 1
        if self._strikes[peer_id] < MAX_STRIKES:
            if len(self._strikes) > MAX_BANS:
                del self._strikes[next(iter(self._strikes))]
            return False
        del self._strikes[peer_id]
        self.ban(peer_id, now + BAN_SECONDS)
        return True
