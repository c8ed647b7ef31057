"""The source of randomness for draws."""

from collections.abc import Collection, Iterator, Sequence
from random import Random
from typing import TypeAlias

PartId: TypeAlias = tuple[int, ...]
"""The position of a part. It begins with the position of the part that contains it."""


class Sampler(Random):
    """A seeded generator that gives each part its own random numbers, so that omitting a part changes no other."""

    def __init__(self, seed: str, omitted: Collection[PartId] = ()) -> None:
        super().__init__(seed)
        self.drawn_parts: list[PartId] = []
        self._seed = seed
        self._omitted = omitted
        self._part: PartId = ()
        self._loop_count = 0

    def parts(self, count: int) -> Iterator[int]:
        """Iterate like `range(count)`, making each iteration a part. The loop must run to its end."""
        parent = self._part
        loop = self._loop_count
        for index in range(count):
            self._part = (*parent, loop, index)
            if self._part not in self._omitted:
                self.drawn_parts.append(self._part)
                self._loop_count = 0
                self.seed(f"{self._seed} {self._part}")
                yield index
        self._part = parent
        self._loop_count = loop + 1
        self.seed(f"{self._seed} {parent} {loop}")

    def chance(self, probability: float) -> bool:
        """Return True with this probability."""
        return self.random() < probability

    def option(self, probability: float) -> bool:
        """Return True with this probability, as a part that shrinking can turn into False."""
        count = 1 if self.chance(probability) else 0
        kept = list(self.parts(count))
        return bool(kept)

    def integer(self, low: int, high: int) -> int:
        """Return an integer in low..high. All magnitudes are equally likely, and bounds and powers of 2 are common."""
        bits = self.randint(low.bit_length(), high.bit_length())
        if self.chance(0.1):
            return self.choice((low, high))
        if self.chance(0.15):
            return min(max(self.near(1 << bits), low), high)
        return self.randint(max(low, (1 << bits) // 2), min(high, (1 << bits) - 1))

    def near(self, value: int) -> int:
        """Return the value or one of its neighbours, but no negative number."""
        return max(0, value + self.choice((-1, 0, 0, 1)))

    def subset[T](self, values: Sequence[T], probability: float) -> list[T]:
        """Keep each value with this probability, as a part."""
        kept = [value for value in values if self.chance(probability)]
        return [kept[index] for index in self.parts(len(kept))]

    def shuffled[T](self, values: Sequence[T]) -> list[T]:
        """Return the values in a random order."""
        return self.sample(values, len(values))
