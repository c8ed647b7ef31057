"""Measure how many honest bundles commit under two attacks, with and without the protocol's defence.

    uv run python -m scripts.benchmarks.attacks [--heights N] [--seed S] [--json]

Both attacks put slow bundles on a hot account, so that later bundles on that account have to wait for them.

- `misprediction` sends a chain of ten bundles per height. Each aborts because its predecessor does, and two rollups
  take turns to reject them. Unless executors exchange verdicts by gossip (A14), each link takes one more height.
- `offline_rollup` sends one bundle per height with a leg on a rollup whose executors are offline. Unless that rollup is
  suspended (A13), each such bundle blocks the account until its deadline.

The exit status is 1 if atomicity or the conservation of balances is violated.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from random import Random
from unittest.mock import patch

from scripts.benchmarks.contention import DECIDE_WITHIN, UNSET_KEY, count_decisions, format_line, make_marker, sign_item
from scripts.benchmarks.harness import ASSET, ExecutionHarness, get_address, make_balance_key
from scripts.benchmarks.workload import ACCOUNTS, HOT_ACCOUNT, Item, WorkloadOptions, compute_ceiling_pct, draw_blocks
from sequencer.execution.atomicity import coordinator
from sequencer.protocol.items.bundle import AccessMode, AtLeast, Leg, Operation
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.primitives import Digest, RollupId

CHAIN_LENGTH = 10
ATTACKERS = range(ACCOUNTS + 1, ACCOUNTS + 1 + CHAIN_LENGTH)
"""The attacker's accounts, which the honest workload never uses."""
OFFLINE: RollupId = 3
"""The rollup whose executors never vote."""

Run = Callable[[int, Random, bool], tuple[dict[str, object], list[str]]]
"""Maps (heights, random stream, whether the defence is enabled) to the statistics and violations of a run."""
Attack = Callable[[ExecutionHarness], list[SignedBundle]]
"""Returns the attacker's bundles for the next block."""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--json", action="store_true", help="print one JSON object per run")
    parser.add_argument("--heights", type=int, default=60, help="number of blocks with bundles (default: 60)")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    violations: list[str] = []
    for run in (run_misprediction, run_offline_rollup):
        for is_defended in (False, True):
            line, found = run(arguments.heights, Random(arguments.seed), is_defended)
            print(format_line(line, arguments.json), flush=True)
            violations += found
    for text in violations:
        print(text, file=sys.stderr)
    return 1 if violations else 0


def run_misprediction(heights: int, random: Random, is_defended: bool) -> tuple[dict[str, object], list[str]]:
    """Attack the hot account of rollup 1, which a sixth of the honest bundles use."""
    blocks = draw_blocks(WorkloadOptions(heights, 0.5, 0, 10, 3), random)
    harness = ExecutionHarness(3, ATTACKERS.stop, gossip_verdicts=is_defended)
    return run("misprediction", harness, blocks, make_chain, is_defended)


def run_offline_rollup(heights: int, random: Random, is_defended: bool) -> tuple[dict[str, object], list[str]]:
    """Attack the hot accounts of both live rollups. Every honest bundle uses one of them."""
    blocks = draw_blocks(WorkloadOptions(heights, 1.0, 0, 10, 2), random)
    harness = ExecutionHarness(3, ATTACKERS.stop, offline=(OFFLINE,))
    if is_defended:
        return run("offline_rollup", harness, blocks, make_blocker, is_defended)
    with without_suspension():
        return run("offline_rollup", harness, blocks, make_blocker, is_defended)


@contextmanager
def without_suspension() -> Iterator[None]:
    """Disable the suspension of rollups that miss a deadline (A13)."""
    with patch.object(coordinator, "list_rollups_to_suspend", lambda entry, block, config: []):
        yield


def run(
    name: str, harness: ExecutionHarness, blocks: Sequence[Sequence[Item]], attack: Attack, is_defended: bool
) -> tuple[dict[str, object], list[str]]:
    """Order the attacker's bundles first in every block, and return the honest bundles' statistics and violations."""
    ids: dict[Digest, Item] = {}
    for items in blocks:
        malicious = attack(harness)
        honest = [sign_item(harness, item) for item in items]
        ids.update({bundle.id: item for bundle, item in zip(honest, items, strict=True)})
        harness.run_block([*malicious, *honest])
    harness.run_empty(2 * DECIDE_WITHIN)
    tally = count_decisions(harness, ids)
    markers = {bundle_id: (make_marker(item), [leg.rollup for leg in item.legs]) for bundle_id, item in ids.items()}
    line: dict[str, object] = {
        "attack": name,
        "defended": is_defended,
        "committed_pct": round(100 * tally.committed / tally.bundles, 1),
        "ceiling_pct": round(compute_ceiling_pct(blocks), 1),
        "latency_heights_mean": round(sum(tally.latencies) / max(1, len(tally.latencies)), 2),
    }
    return line, harness.find_violations(markers)


def make_chain(harness: ExecutionHarness) -> list[SignedBundle]:
    """Return a chain of bundles, each of which succeeds on two of its rollups and fails on the third."""
    chain = f"kv/c/{harness.height}"
    return [
        harness.make_bundle(
            account,
            (
                make_hot_leg(account, 1),
                make_link(account, 2, chain, index, is_conditional=index % 2 == 0),
                make_link(account, 3, chain, index, is_conditional=index % 2 == 1),
            ),
            DECIDE_WITHIN,
        )
        for index, account in enumerate(ATTACKERS)
    ]


def make_link(account: int, rollup: RollupId, chain: str, index: int, is_conditional: bool) -> Leg:
    """Return a leg that sets its link's key. A conditional leg requires the previous link's key to be set."""
    own, previous = f"{chain}/{index}", f"{chain}/{index - 1}" if index else UNSET_KEY
    conditions = (AtLeast(previous, 1),) if is_conditional else ()
    access = tuple(sorted({own: AccessMode.WRITE, previous: AccessMode.READ}.items()))
    return Leg(rollup, get_address(account), conditions, (Operation("set", (own, 1)),), access)


def make_blocker(harness: ExecutionHarness) -> list[SignedBundle]:
    """Return a bundle that touches both hot accounts and the offline rollup."""
    account = ATTACKERS[0]
    offline_leg = Leg(
        OFFLINE, get_address(account), (), (Operation("set", ("kv/x", 1)),), (("kv/x", AccessMode.WRITE),)
    )
    legs = (make_hot_leg(account, 1), make_hot_leg(account, 2), offline_leg)
    return [harness.make_bundle(account, legs, DECIDE_WITHIN)]


def make_hot_leg(account: int, rollup: RollupId) -> Leg:
    """Return a payment to the rollup's hot account."""
    access = sorted((make_balance_key(number), AccessMode.WRITE) for number in (account, HOT_ACCOUNT))
    return Leg(
        rollup, get_address(account), (), (Operation("transfer", (ASSET, get_address(HOT_ACCOUNT), 1)),), tuple(access)
    )


if __name__ == "__main__":
    sys.exit(main())
