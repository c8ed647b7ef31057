"""Find the validators that this node cannot reach, and decide when to ask its peers for help (F7, F9)."""

from collections.abc import Mapping

from sequencer.protocol.committee import Committee
from sequencer.protocol.host.peer_messages import Hello
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Instant, ValidatorId, ValidatorIndex

REPORT_INTERVAL_MS = 1_000
"""The time between link reports. The first waits as long, so that a brief reconnection causes none."""
MAX_BLOCK_AGE_TIMEOUTS = 10
"""A node is cut off if its newest block is older than `idle_ms` plus this many base view timeouts."""
MAX_UNCERTIFIED_HEIGHTS = 8
"""A node is also cut off if this many of its signed heights lack a commitment certificate."""


class LinkMonitor:
    """Tracks this node's links across epochs. It needs no timer while all of them work."""

    def __init__(self, parameters: Parameters) -> None:
        self._max_block_age_ms = parameters.idle_ms + MAX_BLOCK_AGE_TIMEOUTS * parameters.view_timeout_base_ms
        self._max_uncertified = min(MAX_UNCERTIFIED_HEIGHTS, parameters.max_uncertified_commitments)
        self._started_ms: int | None = None
        self._due_ms: int | None = None
        self._has_reported = False
        """Whether the latest report named an unreachable validator, so that another must follow."""
        self.reachable: frozenset[ValidatorIndex] = frozenset()
        """The other members of the current committee to which this node has a link."""
        self.unreachable: frozenset[ValidatorIndex] = frozenset()
        self.is_cut_off = False

    def update(
        self,
        committee: Committee,
        own_index: ValidatorIndex | None,
        peers: Mapping[ValidatorId, Hello | None],
        now: Instant,
    ) -> None:
        """Recompute the links after a change of the committee or of the connected `peers`.

        Between members, only a connection with a HELLO counts, because one without it carries no votes.
        """
        linked = [peer for peer, hello in peers.items() if hello is not None or own_index is None]
        others = frozenset(index for index in range(committee.size) if index != own_index)
        self.reachable = others.intersection(committee.select_members(linked))
        self.unreachable = others - self.reachable
        if self._started_ms is None:
            self._started_ms = now.mono_ms
        if not self.unreachable and not self._has_reported:
            self._due_ms = None
        elif self._due_ms is None:
            self._due_ms = now.mono_ms + REPORT_INTERVAL_MS

    def on_new_epoch(self, now: Instant) -> None:
        """Make a link report due at once if the last one named a missing link, since peers forget it with the epoch."""
        if self._has_reported:
            self._due_ms = now.mono_ms

    def find_forwarders(self, member: ValidatorIndex) -> frozenset[ValidatorIndex]:
        """Return the peers that this node's link reports ask to forward a member's proposals (F8)."""
        if self._has_reported and member in self.unreachable:
            return self.reachable
        return frozenset()

    def get_timer(self) -> int | None:
        """Return the monotonic time in milliseconds at which `poll` is next due, if any."""
        return self._due_ms

    def poll(self, block_time_ms: int, uncertified_heights: int, now: Instant) -> bool:
        """Return whether a link report is due. If so, update `is_cut_off` and schedule the next report.

        Args:
            block_time_ms: The timestamp of the newest finalized block. Its age counts, and not the time since its
                arrival, so that a faulty peer cannot keep the node content with a trickle of old blocks.
            uncertified_heights: The number of executed signed heights that lack a certificate.
            now: The current time.
        """
        if self._due_ms is None or now.mono_ms < self._due_ms:
            return False
        self._has_reported = bool(self.unreachable)
        self._due_ms = now.mono_ms + REPORT_INTERVAL_MS if self.unreachable else None
        lacks_blocks = now.wall_ms - block_time_ms > self._max_block_age_ms
        lacks_certificates = uncertified_heights >= self._max_uncertified
        self.is_cut_off = bool(self.unreachable) and (lacks_blocks or lacks_certificates)
        return True

    def is_after_startup(self, wall_ms: int, now: Instant) -> bool:
        """Return whether the wall-clock time `wall_ms` is no earlier than this node's start, by its present clock."""
        assert self._started_ms is not None
        return now.wall_ms - wall_ms <= now.mono_ms - self._started_ms
