"""Choose which bundles of a load fail, and on which of their two rollups."""

import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TypeAlias

from sequencer.protocol.errors import LocalError

LEGS_BY_SIDE = {"either": (0, 1), "left": (0,), "right": (1,)}
FailingLegs: TypeAlias = Iterator[int | None]
"""For each bundle of a load, the index of its failing leg, or None if it must commit."""


@dataclass(frozen=True, slots=True)
class Failures:
    """How often bundles fail, and where. Raises `LocalError` if the share is not a probability."""

    share: float = 0.05
    side: str = "either"
    """A key of `LEGS_BY_SIDE`. Failures on either side are the hardest, because both rollups must revise verdicts."""
    seed: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.share <= 1:
            raise LocalError(f"--failing: expected a share from 0 to 1, got {self.share:g}")

    def draw_legs(self) -> FailingLegs:
        """Yield an endless series of independent draws."""
        rng = random.Random(f"{self.seed}/failures")
        while True:
            yield rng.choice(LEGS_BY_SIDE[self.side]) if rng.random() < self.share else None


DEFAULT_FAILURES = Failures()
NO_FAILURES = Failures(share=0)
