"""Choose the follower from which a node requests blocks when no validator or seed peer supplies any (F9).

Anybody can connect as a follower, and each peer that ignores requests slows sync down. A node therefore tries only one
follower at a time. A turn ends early if no data arrives, so that a useless follower delays the next one only briefly.
Each turn that runs to its end doubles the length of later ones, until they suffice for a large download.
"""

from __future__ import annotations

CHECK_SECONDS = 0.5
"""The interval at which a driver checks whether its node is cut off."""
FIRST_TURN_SECONDS = 4.0
MAX_TURN_SECONDS = 512.0
MAX_IDLE_SECONDS = 8.0
"""A turn ends once sync has made no progress for this long."""
RELEASE_SECONDS = 30.0
"""A node stops using followers once it has not been cut off for this long."""


class FallbackRotation:
    """Gives the connected followers turns, and stays with one that keeps the node up to date."""

    def __init__(self) -> None:
        self.current: str | None = None
        """The name of the follower whose turn it is."""
        self._waiting: dict[str, None] = {}
        """The other followers, the next one first. A new connection goes to the end."""
        self._turn_seconds = FIRST_TURN_SECONDS
        self._turn_ends = 0.0
        self._last_cut_off = 0.0
        self._progress = 0
        self._idle_since = 0.0

    def on_connected(self, name: str) -> None:
        if name != self.current:
            self._waiting[name] = None

    def on_disconnected(self, name: str) -> None:
        self._waiting.pop(name, None)
        if self.current == name:
            self.current = None

    def update(self, is_cut_off: bool, progress: int, now: float) -> None:
        """Decide whether to keep requesting blocks from the current follower, to try another, or to stop.

        `progress` is a number that changes when the node obtains verified data. `now` is a monotonic time in seconds.
        """
        if progress != self._progress or not is_cut_off:
            self._progress = progress
            self._idle_since = now
        if is_cut_off:
            self._last_cut_off = now
            if self.current is not None and now >= self._turn_ends:
                self._turn_seconds = min(2 * self._turn_seconds, MAX_TURN_SECONDS)
                self._start_next_turn(now)
            elif self.current is None or now >= self._idle_since + MAX_IDLE_SECONDS:
                self._start_next_turn(now)
        elif now < self._last_cut_off + RELEASE_SECONDS:
            self._turn_ends = now + self._turn_seconds
        else:
            self._end_turn()
            self._turn_seconds = FIRST_TURN_SECONDS

    def _end_turn(self) -> None:
        if self.current is not None:
            self._waiting[self.current] = None
            self.current = None

    def _start_next_turn(self, now: float) -> None:
        self._end_turn()
        if not self._waiting:
            return
        self._idle_since = now
        self._turn_ends = now + self._turn_seconds
        self.current = next(iter(self._waiting))
        del self._waiting[self.current]
