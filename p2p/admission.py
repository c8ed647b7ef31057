"""Decide whom a host serves: known peers always, strangers up to a bound on the open host, nobody who is banned.

Pure: the time is an argument.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from p2p.network import NetworkConfig
from p2p.protocols import BAN_SECONDS, MAX_BANS, MAX_STRIKES, ChannelName


class AdmissionControl:
    """Who is who, and who is banned until when."""

    def __init__(self, configuration: NetworkConfig) -> None:
        self._names: dict[ChannelName, dict[str, str]] = {
            "votes": {peer.votes.peer_id: peer.name for peer in configuration.peers},
            "data": {peer.data.peer_id: peer.name for peer in configuration.peers},
            "open": {peer.open.peer_id: peer.name for peer in configuration.peers},
        }
        self._allowed = configuration.allowed_peer_ids
        self._max_untrusted_peers = configuration.max_untrusted_peers
        self._banned_until: dict[str, float] = {}
        self._strikes: Counter[str] = Counter()

    def get_name(self, channel: ChannelName, peer_id: str) -> str | None:
        """Return the name of a configured peer, None of a stranger."""
        return self._names[channel].get(peer_id)

    def get_peer_ids(self, name: str) -> tuple[str, ...]:
        """Return the peer ids of a configured peer; anything else is taken as a peer id itself."""
        found = tuple(peer_id for names in self._names.values() for peer_id, known in names.items() if known == name)
        return found or (name,)

    def is_banned(self, peer_id: str, now: float) -> bool:
        """Whether a ban is in force."""
        return self._banned_until.get(peer_id, now) > now

    def has_capacity_for(self, peer_id: str, strangers: Iterable[str]) -> bool:
        """Whether the open host has room for `peer_id` beside the strangers that it serves."""
        if peer_id in self._allowed:
            return True
        return sum(other not in self._allowed for other in strangers) < self._max_untrusted_peers

    def ban(self, peer_id: str, until: float) -> None:
        """Refuse a peer until then; of more than `MAX_BANS` the one that ends first goes."""
        self._banned_until[peer_id] = until
        if len(self._banned_until) > MAX_BANS:
            del self._banned_until[min(self._banned_until, key=lambda known: self._banned_until[known])]

    def report_misbehaviour(self, peer_id: str, now: float) -> bool:
        """Count one bad item; True when this one bans the peer."""
        self._strikes[peer_id] += 1
        if self._strikes[peer_id] < MAX_STRIKES:
            if len(self._strikes) > MAX_BANS:
                del self._strikes[next(iter(self._strikes))]
            return False
        del self._strikes[peer_id]
        self.ban(peer_id, now + BAN_SECONDS)
        return True
