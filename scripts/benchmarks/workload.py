"""Generate the random transfers of the contention and attack benchmarks.

An item is a plain transaction with one leg or a bundle with legs on two rollups. Each leg transfers one unit from the
signer to a receiver. Items contend because their first leg often pays the rollup's single hot account.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from random import Random
from typing import TypeAlias

HOT_ACCOUNT = 0
"""The number of the hot account on every rollup."""
ACCOUNTS = 1_000
"""The number of other accounts."""
FAILING_SHARE = 0.03
"""The fraction of bundle legs that have a false condition."""

Key: TypeAlias = tuple[int, int]
"""A (rollup, account) pair."""


@dataclass(frozen=True, slots=True)
class Transfer:
    """One leg of an item."""

    rollup: int
    receiver: int
    must_fail: bool = False


@dataclass(frozen=True)
class Item:
    """A plain transaction or a bundle."""

    number: int
    """The item's position in the log, starting at 0."""
    signer: int
    legs: tuple[Transfer, ...]
    extra_keys: tuple[Key, ...] = ()
    """Additional keys that the `defer` baseline locks for the transactions that wait for this item."""

    @property
    def is_bundle(self) -> bool:
        return len(self.legs) > 1

    @property
    def must_fail(self) -> bool:
        """Whether a leg has a false condition, so that the item aborts under every design."""
        return any(leg.must_fail for leg in self.legs)

    @cached_property
    def keys(self) -> tuple[Key, ...]:
        """The keys that the item accesses or locks."""
        touched = [(leg.rollup, account) for leg in self.legs for account in (self.signer, leg.receiver)]
        return tuple(dict.fromkeys((*touched, *self.extra_keys)))

    def with_keys(self, keys: Sequence[Key]) -> Item:
        """Return a copy that also locks `keys`."""
        return replace(self, extra_keys=(*self.extra_keys, *keys))


@dataclass(frozen=True, slots=True)
class WorkloadOptions:
    """The size of a workload. `plain` and `bundles` are counts per block."""

    heights: int
    hot: float
    """The probability that an item's first leg pays the hot account."""
    plain: int
    bundles: int
    rollups: int


def draw_blocks(options: WorkloadOptions, random: Random) -> list[list[Item]]:
    """Return the items of each block in log order."""
    blocks: list[list[Item]] = []
    number = 0
    for _ in range(options.heights):
        kinds = [False] * options.plain + [True] * options.bundles
        random.shuffle(kinds)
        blocks.append([])
        for is_bundle in kinds:
            blocks[-1].append(_draw(options, random, number, is_bundle))
            number += 1
    return blocks


def _draw(options: WorkloadOptions, random: Random, number: int, is_bundle: bool) -> Item:
    signer = random.randint(1, ACCOUNTS)
    rollups = random.sample(range(1, options.rollups + 1), 2 if is_bundle else 1)
    legs = []
    for index, rollup in enumerate(rollups):
        is_hot = index == 0 and random.random() < options.hot
        others = [
            account for account in (random.randint(1, ACCOUNTS), random.randint(1, ACCOUNTS)) if account != signer
        ]
        receiver = HOT_ACCOUNT if is_hot or not others else others[0]
        legs.append(Transfer(rollup, receiver, is_bundle and random.random() < FAILING_SHARE))
    return Item(number, signer, tuple(legs))


def compute_ceiling_pct(blocks: Sequence[Sequence[Item]]) -> float:
    """Return the percentage of bundles without a false condition, which is the highest possible commit rate."""
    bundles = [item for items in blocks for item in items if item.is_bundle]
    return 100 * sum(not item.must_fail for item in bundles) / len(bundles)
