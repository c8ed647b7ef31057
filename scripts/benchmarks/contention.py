"""Measure the coordinator when bundles contend for hot accounts.

    uv run python -m scripts.benchmarks.contention [--hot SHARE] [--lag HEIGHTS] [--json]

The real execution engine and executors run random transfers, whose first leg often pays its rollup's hot account. The
result has the share of two-rollup bundles that commit, the highest possible share (`ceiling_pct`), the commit latency
in blocks, and the share of plain (single-rollup) transactions that fail.

The exit status is 1 if atomicity or the conservation of balances is violated.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random

from scripts.benchmarks.harness import ASSET, ExecutionHarness, get_address, make_balance_key
from sequencer.protocol.items.bundle import AccessMode, AtLeast, Leg, Operation
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest

DECIDE_WITHIN = 8
"""The number of blocks after which an undecided bundle times out."""
UNSET_KEY = "kv/never"
"""A key that is never written, so that a condition on it fails."""
HOT_ACCOUNT = 0
"""The number of the hot account on every rollup."""
ACCOUNTS = 1_000
"""The number of other accounts."""
FAILING_SHARE = 0.03
"""The fraction of bundle legs that have a false condition."""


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

    @property
    def is_bundle(self) -> bool:
        return len(self.legs) > 1

    @property
    def must_fail(self) -> bool:
        """Whether a leg has a false condition, so that the item aborts."""
        return any(leg.must_fail for leg in self.legs)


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


@dataclass(slots=True)
class Tally:
    """The outcomes of one run."""

    bundles: int = 0
    committed: int = 0
    latencies: list[int] = field(default_factory=list)
    """The number of blocks from ordering to decision for each committed bundle."""
    plain: int = 0
    plain_failed: int = 0
    violations: Sequence[str] = ()

    def to_json(self, ceiling_pct: float) -> dict[str, object]:
        latencies = sorted(self.latencies) or [0]
        return {
            "committed_pct": round(100 * self.committed / self.bundles, 1),
            "ceiling_pct": round(ceiling_pct, 1),
            "latency_heights_mean": round(sum(latencies) / len(latencies), 2),
            "latency_heights_p95": latencies[(95 * len(latencies) - 1) // 100],
            "plain_failed_pct": round(100 * self.plain_failed / self.plain, 1) if self.plain else 0.0,
        }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--json", action="store_true", help="print a JSON object")
    parser.add_argument("--hot", type=float, default=0.5, help="share of items that pay a hot account (default: 0.5)")
    parser.add_argument("--lag", type=int, default=1, help="blocks by which executors lag, 0..3 (default: 1)")
    parser.add_argument("--plain", type=int, default=30, help="single-rollup transactions per block (default: 30)")
    parser.add_argument("--bundles", type=int, default=10, help="two-rollup bundles per block (default: 10)")
    parser.add_argument("--rollups", type=int, default=3, help="number of rollups (default: 3)")
    parser.add_argument("--heights", type=int, default=40, help="number of blocks with transactions (default: 40)")
    parser.add_argument("--seed", type=int, default=0, help="seed of the workload (default: 0)")
    arguments = parser.parse_args()
    if arguments.rollups < 2 or arguments.bundles < 1 or arguments.heights < 1 or not 0 <= arguments.lag <= 3:
        parser.error("--rollups must be at least 2, --bundles and --heights at least 1, and --lag 0..3")
    options = WorkloadOptions(arguments.heights, arguments.hot, arguments.plain, arguments.bundles, arguments.rollups)
    blocks = draw_blocks(options, Random(arguments.seed))
    tally = run_coordinator(blocks, arguments.lag, arguments.rollups)
    result = tally.to_json(compute_ceiling_pct(blocks))
    print(json.dumps(result) if arguments.json else "  ".join(f"{name} {value}" for name, value in result.items()))
    for line in tally.violations:
        print(line, file=sys.stderr)
    return 1 if tally.violations else 0


def run_coordinator(blocks: Sequence[Sequence[Item]], lag: int, rollups: int) -> Tally:
    """Run the workload through the real implementation until every item is decided."""
    harness = ExecutionHarness(rollups, ACCOUNTS + 1, lag)
    ids: dict[Digest, Item] = {}
    for items in blocks:
        signed = [sign_item(harness, item) for item in items]
        ids.update({bundle.id: item for bundle, item in zip(signed, items, strict=True)})
        harness.run_block(signed)
    harness.run_empty(2 * DECIDE_WITHIN)
    markers = {bundle_id: (make_marker(item), [leg.rollup for leg in item.legs]) for bundle_id, item in ids.items()}
    tally = count_decisions(harness, ids)
    tally.violations = harness.find_violations(markers)
    return tally


def sign_item(harness: ExecutionHarness, item: Item) -> SignedBundle:
    """Convert an item to a signed bundle whose legs each make a transfer and set the item's marker key."""
    return harness.make_bundle(item.signer, [make_leg(item, index) for index in range(len(item.legs))], DECIDE_WITHIN)


def make_leg(item: Item, index: int) -> Leg:
    transfer = item.legs[index]
    marker = make_marker(item)
    access = dict.fromkeys(
        (make_balance_key(item.signer), make_balance_key(transfer.receiver), marker), AccessMode.WRITE
    )
    if transfer.must_fail:
        access[UNSET_KEY] = AccessMode.READ
    return Leg(
        transfer.rollup,
        get_address(item.signer),
        (AtLeast(UNSET_KEY, 1),) if transfer.must_fail else (),
        (Operation("transfer", (ASSET, get_address(transfer.receiver), 1)), Operation("set", (marker, 1))),
        tuple(sorted(access.items())),
    )


def make_marker(item: Item) -> str:
    """Return the key that the item writes on each of its rollups."""
    return f"kv/m/{item.number}"


def count_decisions(harness: ExecutionHarness, ids: dict[Digest, Item]) -> Tally:
    """Count the outcomes of the given items, separately for bundles and plain transactions."""
    tally = Tally()
    for bundle_id, item in ids.items():
        found = harness.decisions.get(bundle_id)
        is_committed = found is not None and found[1].status is Status.COMMIT
        if not item.is_bundle:
            tally.plain += 1
            tally.plain_failed += not is_committed
            continue
        tally.bundles += 1
        if found is not None and is_committed:
            tally.committed += 1
            tally.latencies.append(found[0] - found[1].ordered_height)
    return tally


if __name__ == "__main__":
    sys.exit(main())
