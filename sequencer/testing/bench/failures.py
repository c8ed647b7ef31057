"""Choose which bundles of a load fail, and on which of their two rollups."""

from __future__ import annotations

import random
from dataclasses import dataclass

from sequencer.protocol.errors import LocalError

LEGS_BY_SIDE = {"either": (0, 1), "left": (0,), "right": (1,)}


@dataclass(frozen=True, slots=True)
class Failures:
    """How often bundles fail, and where. Raises `LocalError` if the share is not a probability."""

    share: float = 0.05
    side: str = "either"
    """A key of `LEGS_BY_SIDE`. Failures on either side are the hardest, because both rollups must revise verdicts."""

    def __post_init__(self) -> None:
        if not 0 <= self.share <= 1:
            raise LocalError(f"--failing: expected a share from 0 to 1, got {self.share:g}")

    def draw_leg(self, rng: random.Random) -> int | None:
        """Return the index of the next bundle's failing leg, or None if the bundle must commit."""
        if rng.random() < self.share:
            return rng.choice(LEGS_BY_SIDE[self.side])
        return None


DEFAULT_FAILURES = Failures()
