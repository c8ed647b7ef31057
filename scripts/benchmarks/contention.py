"""Compare the coordinator with other concurrency control designs when bundles contend for hot accounts.

    uv run python -m scripts.benchmarks.contention [--hot SHARE] [--lag HEIGHTS] [--json]

The `coordinator` line runs the real execution engine and executors, and the other lines run the models in `baselines`.
Each line gives the share of cross-rollup bundles that commit, the highest possible share (`ceiling_pct`), the commit
latency in blocks, and the share of plain (single-rollup) transactions that fail.

The exit status is 1 if atomicity or the conservation of balances is violated.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from scripts.benchmarks.baselines import BASELINES, Tally, run_design
from scripts.benchmarks.harness import ASSET, ExecutionHarness, get_address, make_balance_key
from scripts.benchmarks.workload import ACCOUNTS, Item, WorkloadOptions, compute_ceiling_pct, draw_blocks
from sequencer.protocol.items.bundle import AccessMode, AtLeast, Leg, Operation
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest

DECIDE_WITHIN = 8
"""The number of blocks after which an undecided bundle times out."""
UNSET_KEY = "kv/never"
"""A key that is never written, so that a condition on it fails."""


@dataclass(frozen=True, slots=True)
class DesignResult:
    """The result of running the workload under one design."""

    design: str
    tally: Tally
    violations: Sequence[str] = ()

    def to_json(self, ceiling_pct: float) -> dict[str, object]:
        tally, latencies = self.tally, sorted(self.tally.latencies) or [0]
        return {
            "design": self.design,
            "committed_pct": round(100 * tally.committed / tally.bundles, 1),
            "ceiling_pct": round(ceiling_pct, 1),
            "latency_heights_mean": round(sum(latencies) / len(latencies), 2),
            "latency_heights_p95": latencies[(95 * len(latencies) - 1) // 100],
            "plain_failed_pct": round(100 * tally.plain_failed / tally.plain, 1) if tally.plain else 0.0,
        }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--json", action="store_true", help="print one JSON object per design")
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
    outcomes = [run_coordinator(blocks, arguments.lag, arguments.rollups)]
    outcomes += [DesignResult(name, run_design(name, blocks, arguments.lag, DECIDE_WITHIN)) for name in BASELINES]
    for outcome in outcomes:
        print(format_line(outcome.to_json(compute_ceiling_pct(blocks)), arguments.json))
    for line in outcomes[0].violations:
        print(line, file=sys.stderr)
    return 1 if outcomes[0].violations else 0


def format_line(line: dict[str, object], is_json: bool) -> str:
    return json.dumps(line) if is_json else "  ".join(f"{name} {value}" for name, value in line.items())


def run_coordinator(blocks: Sequence[Sequence[Item]], lag: int, rollups: int) -> DesignResult:
    """Run the workload through the real implementation until every item is decided."""
    harness = ExecutionHarness(rollups, ACCOUNTS + 1, lag)
    ids: dict[Digest, Item] = {}
    for items in blocks:
        signed = [sign_item(harness, item) for item in items]
        ids.update({bundle.id: item for bundle, item in zip(signed, items, strict=True)})
        harness.run_block(signed)
    harness.run_empty(2 * DECIDE_WITHIN)
    markers = {bundle_id: (make_marker(item), [leg.rollup for leg in item.legs]) for bundle_id, item in ids.items()}
    return DesignResult("coordinator", count_decisions(harness, ids), harness.find_violations(markers))


def sign_item(harness: ExecutionHarness, item: Item) -> SignedBundle:
    """Convert an item to a signed bundle whose legs each make a transfer and set the item's marker key."""
    return harness.make_bundle(item.signer, [make_leg(item, index) for index in range(len(item.legs))], DECIDE_WITHIN)


def make_leg(item: Item, index: int) -> Leg:
    transfer, marker = item.legs[index], make_marker(item)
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
