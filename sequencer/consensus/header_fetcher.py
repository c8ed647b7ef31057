"""Ask for headers that a certificate names but nobody sent. # C2 C4 L6"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass

from sequencer.types.effects import Send
from sequencer.types.peer_messages import MAX_HEADERS_PER_RESPONSE, GetBlockHeaders
from sequencer.types.primitives import Digest, ValidatorIndex

MAX_HEADER_FETCHES = 64
"""Headers asked for at once; the oldest request is given up for a newer one."""
PEERS_PER_ATTEMPT = 2
"""Peers asked in parallel."""
ATTEMPTS_BEFORE_BACKOFF = 8
"""Tries at the shortest interval; then it doubles, for perhaps nobody keeps the header any more. # L7"""
MAX_BACKOFF_EXPONENT = 3
"""The interval is at most 2^3 times the shortest."""


@dataclass(slots=True)
class _HeaderFetch:
    sources: tuple[ValidatorIndex, ...]
    attempts: int
    due_ms: int
    preferred: dict[ValidatorIndex, bool]
    """Who surely had it, by what it said, and whether it was asked for that."""


class HeaderFetcher:
    """Outstanding requests for headers, each rotated over those who should have it."""

    def __init__(self, retry_ms: int) -> None:
        self._retry_ms = retry_ms
        self._fetches: OrderedDict[Digest, _HeaderFetch] = OrderedDict()

    @property
    def size(self) -> int:
        """Return how many headers are being asked for."""
        return len(self._fetches)

    def request(self, digest: Digest, sources: Sequence[ValidatorIndex], now_ms: int) -> None:
        """Start to ask `sources` for the header; if that is done already, only the first of them, at once.

        Certificates may name many that do not answer, before the few that do.
        """
        held = self._fetches.get(digest)
        if held is not None and sources and sources[0] not in held.preferred:
            held.preferred[sources[0]] = False
            held.due_ms = now_ms
        if held is not None or not sources:
            return
        self._fetches[digest] = _HeaderFetch(tuple(sources), 0, now_ms, {sources[0]: True})
        if len(self._fetches) > MAX_HEADER_FETCHES:
            self._fetches.popitem(last=False)

    def is_requested(self, digest: Digest) -> bool:
        """Tell whether an answer that starts with this header was asked for."""
        return digest in self._fetches

    def on_received(self, digest: Digest) -> None:
        """The header is held now."""
        self._fetches.pop(digest, None)

    def cancel_all(self) -> None:
        """Give up every request; what is still missing will be wanted again."""
        self._fetches.clear()

    def poll(self, now_ms: int) -> list[Send]:
        """Return the requests that are due, and schedule their repetition."""
        sends: list[Send] = []
        for digest, wanted in self._fetches.items():
            if wanted.due_ms > now_ms:
                continue
            first = wanted.attempts * PEERS_PER_ATTEMPT
            peers = {wanted.sources[(first + step) % len(wanted.sources)] for step in range(PEERS_PER_ATTEMPT)}
            peers.update(peer for peer, is_asked in wanted.preferred.items() if not is_asked)
            wanted.preferred = dict.fromkeys(wanted.preferred, True)
            sends.extend(Send(peer, GetBlockHeaders(digest, MAX_HEADERS_PER_RESPONSE)) for peer in sorted(peers))
            wanted.attempts += 1
            # mutant: header_fetch_without_backoff
            wanted.due_ms = now_ms + (
                self._retry_ms << min(max(0, wanted.attempts - ATTEMPTS_BEFORE_BACKOFF), MAX_BACKOFF_EXPONENT)
            )
        return sends

    def get_timer(self) -> int | None:
        """Return when the next request is due."""
        return min([wanted.due_ms for wanted in self._fetches.values()]) if self._fetches else None
